//! The part of `plimsoll init` that concerns a PostgreSQL server.

use plimsoll_node::config::TlsMode;
use plimsoll_postgres::checks;

use super::Options;
use super::local_server::LocalServer;
use super::plan::{Plan, owner_of};
use crate::setup::host::address::Address;
use crate::setup::host::file_names::PASSWORD;
use crate::setup::host::files::Layout;
use crate::setup::host::server_certificates::ServerCertificates;
use crate::setup::mysql::accounts::USER;
use crate::setup::server_refused;
use crate::setup::url::AdminUrl;
use crate::terminal::escape::clean;
use crate::terminal::output::say;

/// Refuses a server that cannot be a new cluster's source.
pub(crate) async fn check(server: &LocalServer, layout: &Layout) -> anyhow::Result<()> {
    server.check_no_member().await?;
    if server.state.in_recovery {
        return Err(server_refused(
            "this server is a standby: name the primary, which takes your writes",
        )
        .into());
    }
    if layout.secret(PASSWORD)?.is_none() {
        server.check_no_role(USER).await?;
    }
    Ok(())
}

/// A server that can be the source, and the changes that it needs.
pub(crate) struct NewSource {
    server: LocalServer,
    pub plan: Plan,
    certificates: ServerCertificates,
}

impl NewSource {
    /// Changes nothing. The agents insist on TLS if `url` does.
    pub async fn inspect(
        server: LocalServer,
        url: &AdminUrl,
        (options, address): (&Options, &Address),
        layout: &Layout,
    ) -> anyhow::Result<NewSource> {
        let mut config = server.directory.config.clone();
        config.connection.tls =
            Some(url.0.login.tls.clone()).filter(TlsMode::is_required).unwrap_or_default();
        if config.connection.tls.is_required() && server.facts.get("ssl") != "on" {
            let text = "the URL or PGSSLMODE requires TLS, and the server has ssl=off: turn it on, or add ?sslmode=prefer";
            return Err(server_refused(text).into());
        }
        let certificates = ServerCertificates::read(&config.connection)?;
        let (owner, state) = (owner_of(&server.directory)?, &server.state);
        let mut plan = Plan::new(
            (config, owner),
            (Some(server.facts.pid_file.as_str()), &[]),
            options,
            layout,
        )?;
        plan.fix_settings(&server, address).await?;
        plan.admit_agents(&server).await?;
        plan.statements.push(format!(
            "CREATE ROLE {USER} LOGIN SUPERUSER REPLICATION PASSWORD '...';  -- a random one"
        ));
        if !state.standby_names.is_empty() {
            let names = &state.standby_names;
            plan.warnings.push(format!(
                "`plimsoll protect on` will replace synchronous_standby_names = {names:?}"
            ));
        }
        let mut protected = state.clone();
        plimsoll_postgres::NAME.clone_into(&mut protected.standby_names);
        plan.warnings.extend(checks::unprotected(&protected).into_iter().map(|reason| reason.text));
        say(describe(&server))?;
        Ok(NewSource { server, plan, certificates })
    }

    pub async fn apply(&self) -> anyhow::Result<()> {
        self.plan.apply(Some(&self.server)).await
    }

    /// Creates the agents' role and tries it. Returns `[agent.postgres_server]`.
    pub async fn finish(&self, password: &str) -> anyhow::Result<String> {
        self.certificates.write(&self.plan.layout)?;
        self.server.session.create_agent_role(USER, password).await?;
        Box::pin(self.plan.check_own_logins(password)).await?;
        Ok(self.plan.finish())
    }
}

/// The line about the server, below those about the member.
pub(crate) fn describe(server: &LocalServer) -> String {
    let version = server.facts.get("server_version").split(' ').next().unwrap_or_default();
    clean(&format!("Server:  PostgreSQL {version}, in {}", server.directory.path().display()))
}
