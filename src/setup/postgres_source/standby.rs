//! The part of `plimsoll join` that concerns a standby of a PostgreSQL source.

use anyhow::Context;
use plimsoll_node::config::{PostgresServerConfig, ServerConfig, TlsMode};
use plimsoll_postgres::admin::check_logins;
use plimsoll_postgres::client::Client;
use plimsoll_postgres::timeline::System;
use plimsoll_postgres::{Error, Kind};

use super::local_server::LocalServer;
use super::plan::{Plan, owner_of};
use super::primary::{MemberServer, Primary, process};
use super::source::describe;
use super::target::{Candidate, create, find_programs};
use super::{Options, hba};
use crate::setup::host::address::Address;
use crate::setup::host::file_names::PASSWORD;
use crate::setup::host::files::{Layout, cannot};
use crate::setup::{confirm, host_refused, random_secret, server_refused};
use crate::terminal::escape::clean;
use crate::terminal::output::{note, say, say_lines};

pub(crate) const NOT_MYSQL: &str = "this cluster's source is PostgreSQL, so a MySQL or MariaDB server, or a \
    PostgreSQL replica of one, cannot join it: pass --server postgres://..., --data-directory or --witness";

/// A host that can have a standby, and the changes that it needs.
pub(crate) struct Standby {
    pub plan: Plan,
    candidate: Candidate,
    primary: Primary,
    /// This host, as `pg_hba.conf` writes it.
    network: String,
    /// The databases that a copy replaces. `None` for a standby that is kept.
    replaced: Option<Vec<String>>,
}

impl Standby {
    /// Changes nothing. `tls` is how the agents connect to servers.
    pub async fn inspect(
        candidate: Candidate,
        (primary, tls): (&Primary, &TlsMode),
        (options, address, overwrite): (&Options, &Address, bool),
        layout: &Layout,
    ) -> anyhow::Result<Standby> {
        let (mut config, owner, pid_file) = match &candidate {
            Candidate::Running(server) => {
                check_server(server, primary, layout).await?;
                say(describe(server))?;
                (
                    server.directory.config.clone(),
                    owner_of(&server.directory)?,
                    Some(&*server.facts.pid_file),
                )
            }
            Candidate::Empty(directory, owner) => {
                let bin_directory = find_programs(directory, primary.system.major)?;
                say(clean(&format!("Server:  a new one, in {}", directory.path().display())))?;
                (PostgresServerConfig { bin_directory, ..directory.config.clone() }, *owner, None)
            }
        };
        (config.database, config.connection.user) =
            (primary.database.clone(), primary.user.clone());
        config.connection.tls = tls.clone();
        if matches!(tls, TlsMode::VerifyFull { .. }) {
            config.connection.host.clone_from(&address.host);
        }
        let mut plan = Plan::new((config, owner), (pid_file, &primary.networks), options, layout)?;
        // A standby that gets no WAL may never get the agents' role and password.
        let is_streaming =
            "SELECT EXISTS(SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')";
        let replaced = match &candidate {
            Candidate::Running(server)
                if server.state.in_recovery
                    && server.facts.system == primary.system
                    && (!overwrite || server.session.holds(is_streaming).await?) =>
            {
                plan.fix_settings(server, address).await?;
                plan.admit_agents(server).await?;
                None
            }
            Candidate::Running(server) => {
                plan.admit_agents(server).await?;
                Some(user_databases(server).await?)
            }
            Candidate::Empty(..) => Some(Vec::new()),
        };
        if pid_file.is_none() && options.postgres_unit.is_none() {
            plan.warnings.push(
                "nothing starts this server after a reboot; --postgres-unit names a unit for it"
                    .to_owned(),
            );
        }
        let network = hba::network(&address.ip.to_string()).map_err(host_refused)?;
        let standby = Standby { plan, candidate, primary: primary.clone(), network, replaced };
        Box::pin(standby.probe_source()).await?;
        Ok(standby)
    }

    /// The password comes only with the use of the invitation. A wrong one shows whether `pg_hba.conf` admits this host.
    async fn probe_source(&self) -> anyhow::Result<()> {
        let own = self.plan.login(&random_secret());
        let source = self.primary.servers.iter().find(|server| server.is_source);
        let source = source
            .ok_or_else(|| server_refused("the source's agent has not run yet: start it first"))?;
        if own.tls.ca().is_some() {
            // The CA is not on this host yet.
            return Ok(());
        }
        match Client::connect(&source.login(&own)).await {
            Ok(client) => client.close().await,
            Err(error) if error.kind == Kind::Login && !error.text.contains("pg_hba.conf") => {}
            Err(error) => return Err(server_refused(self.unreachable(source, &own, &error)).into()),
        }
        Ok(())
    }

    fn unreachable(&self, server: &MemberServer, own: &ServerConfig, error: &Error) -> String {
        let (member, line) = (&server.member, hba::line(own, &self.network));
        clean(&match error.kind {
            Kind::Login => format!(
                "{error}. On {member}, add `{line}` at the top of pg_hba.conf, and reload the server"
            ),
            _ => format!(
                "{error}. Check the firewall, and listen_addresses on {member}, which changes only at a restart"
            ),
        })
    }

    /// Shows the changes and asks, unless the flags answer.
    pub fn confirm(&self, yes: bool, overwrite: bool) -> anyhow::Result<()> {
        self.plan.show()?;
        say_lines(match (&self.replaced, &self.candidate) {
            (None, _) => {
                "\nThe standby keeps its data. From the agent's start on, it gets its WAL from the agent."
            }
            (_, Candidate::Empty(..)) => {
                "\nThe agent copies the source with pg_basebackup, and starts the server."
            }
            _ => {
                "\nThe agent stops this server, replaces its data and roles with a copy of the source, and starts it."
            }
        })?;
        if let Some(databases) = self.replaced.as_ref().filter(|databases| !databases.is_empty()) {
            say(format!(
                "Seeding DELETES these databases on it: {}",
                clean(&databases.join(", "))
            ))?;
            confirm(overwrite, "\nDelete these databases?", "--overwrite")?;
        }
        confirm(yes, "\nMake these changes?", "--yes")
    }

    /// Prepares the host, before the invitation is used.
    pub async fn apply(&self) -> anyhow::Result<()> {
        match &self.candidate {
            Candidate::Running(server) => self.plan.apply(Some(server)).await,
            Candidate::Empty(directory, owner) => {
                create(directory.path(), *owner)
                    .with_context(|| cannot("create", directory.path()))?;
                directory.check_programs(self.primary.system.major).await?;
                self.plan.apply(None).await
            }
        }
    }

    /// Tries the agent's logins and requests the copy. Returns `[agent.postgres_server]`.
    pub async fn finish(&self, password: &str) -> anyhow::Result<String> {
        self.plan.layout.write_secret(PASSWORD, password)?;
        let own = self.plan.login(password);
        for server in &self.primary.servers {
            let Err(error) =
                Box::pin(check_logins(&server.login(&own), &self.primary.database)).await
            else {
                continue;
            };
            let text = self.unreachable(server, &own, &error);
            anyhow::ensure!(
                !server.is_source,
                server_refused(format!("{text}. Then run this command again"))
            );
            note(format!("warning: {text}"));
        }
        match (&self.replaced, &self.candidate) {
            (None, _) => Box::pin(self.plan.check_own_logins(password)).await?,
            (Some(databases), Candidate::Running(server)) => {
                if !server.state.in_recovery {
                    // So the agent sees a database that appears after the confirmation, and deletes nothing then.
                    server.session.create_agent_role(&own.user, password).await?;
                }
                self.plan.layout.request_seed(databases.clone(), true)?;
            }
            (Some(_), Candidate::Empty(..)) => self.plan.layout.request_seed(Vec::new(), false)?,
        }
        Ok(self.plan.finish())
    }
}

async fn check_server(
    server: &LocalServer,
    primary: &Primary,
    layout: &Layout,
) -> anyhow::Result<()> {
    let own = &server.facts.system;
    primary.system.admit(&System { major: own.major, ..primary.system.clone() })?;
    if *own == primary.system && process(&server.facts) == primary.process {
        return Err(
            server_refused("this server is the cluster's source; name another server").into()
        );
    }
    if *own != primary.system && layout.secret(PASSWORD)?.is_none() {
        server.check_no_role(&primary.user).await?;
    }
    Ok(())
}

/// The databases that a copy would delete. One that `initdb` has made counts only if it has tables.
async fn user_databases(server: &LocalServer) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    let all = "SELECT datname FROM pg_database WHERE datname <> 'template0' ORDER BY 1";
    for name in server.session.column(all).await? {
        if ["postgres", "template1"].contains(&name.as_str()) {
            // Lower object IDs are those of `initdb`.
            let sql = "SELECT EXISTS(SELECT FROM pg_class WHERE oid >= 16384)";
            if !server.login.open(&name).await?.holds(sql).await? {
                continue;
            }
        }
        names.push(name);
    }
    Ok(names)
}
