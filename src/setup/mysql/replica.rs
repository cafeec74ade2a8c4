//! The part of `plimsoll join` that concerns a MySQL or MariaDB server.

use anyhow::Context;
use plimsoll_mysql_backend::seed::user_data;
use plimsoll_node::config::{Secret, ServerConfig, TlsMode};

use super::login::{Admin, TIMEOUT};
use super::prepare::{Member, Preparation};
use super::{accounts, startup};
use crate::server::startup::Startup;
use crate::server::{self, Session};
use crate::setup::host::config_text;
use crate::setup::host::file_names::PASSWORD;
use crate::setup::host::files::Layout;
use crate::setup::url::ServerUrl;
use crate::setup::{HostArgs, confirm, server_refused};
use crate::terminal::escape::clean;
use crate::terminal::output::{say, say_lines};

/// Logs in to a server that is not a member yet.
pub(crate) async fn log_in(url: &ServerUrl, args: &HostArgs) -> anyhow::Result<Admin> {
    let mut admin = Admin::log_in(url, args.password_file.as_deref()).await?;
    accounts::check_no_member(&mut admin.session).await?;
    Ok(admin)
}

/// A server whose changes were confirmed.
pub(crate) struct Replica {
    admin: Admin,
    preparation: Preparation,
    /// The agent's account.
    user: String,
    /// The databases that were listed and may be deleted.
    confirmed: Vec<String>,
}

impl Replica {
    /// Shows the changes and asks. `overwrite` is the flag.
    pub async fn confirm(
        mut admin: Admin,
        (user, member): (&str, &Member<'_>),
        (args, overwrite): (&HostArgs, bool),
        layout: &Layout,
    ) -> anyhow::Result<Replica> {
        if layout.secret(PASSWORD)?.is_none() {
            accounts::check_no_account(&mut admin.session, user).await?;
        }
        let preparation = Preparation::inspect(&mut admin, args, member).await?;
        preparation.show(user)?;
        let others = accounts::others(&mut admin.session, user).await?;
        if !others.is_empty() {
            say_lines(format!(
                "\nThis server has accounts of its own: {}\n  \
                 Those that the source also has get the source's password and grants. The others are kept.\n  \
                 Drop those here with sql_log_bin=0. Otherwise, once this server is the source, replicas that \
                 lack them cannot be promoted (PLM534).",
                clean(&others.join(", "))
            ))?;
        }
        say_lines("\nThe server becomes read-only, and gets the source's data and accounts.")?;
        let confirmed = user_data(&mut admin.session).await?;
        if !confirmed.is_empty() {
            say(format!(
                "Seeding DELETES these databases on it: {}",
                clean(&confirmed.join(", "))
            ))?;
            confirm(overwrite, "\nDelete these databases?", "--overwrite")?;
        }
        confirm(args.yes, "\nMake these changes?", "--yes")?;
        Ok(Replica { admin, preparation, user: user.to_owned(), confirmed })
    }

    /// Changes the server's settings, before the invitation is used.
    pub async fn apply_settings(&mut self, layout: &Layout) -> anyhow::Result<()> {
        self.preparation.apply(&mut self.admin, &layout.config).await
    }

    /// Creates the accounts, makes the server read-only and requests seeding. Returns the tables that depend on
    /// the server. `host` is the member's address.
    pub async fn finish(
        self,
        password: &str,
        (host, tls): (&str, TlsMode),
        coordinators: &[String],
        layout: &Layout,
    ) -> anyhow::Result<String> {
        let Replica { mut admin, preparation, user, confirmed } = self;
        let tls = if tls == TlsMode::Auto { preparation.connection.tls.clone() } else { tls };
        let connection = ServerConfig { tls, ..preparation.connection };
        layout.write_secret(PASSWORD, password)?;
        accounts::create(&mut admin, &connection, (&user, password)).await?;
        if connection.tls.is_required() {
            let (host, user, password) = (host.to_owned(), user.clone(), Secret::new(password));
            check_tls(&ServerConfig { host, user, password, socket: None, ..connection.clone() })
                .await?;
        }
        server::set_read_only(&mut admin.session, true).await?;
        let data = user_data(&mut admin.session).await?;
        if let Some(new) = data.iter().find(|name| !confirmed.contains(name)) {
            return Err(server_refused(format!(
                "the database {} appeared after the confirmation, and seeding would delete it. The \
                 server is now read-only; run this command again to confirm",
                clean(new)
            ))
            .into());
        }
        let option_file = &preparation.option_file.path;
        startup::install(&mut admin.session, option_file, Startup::ReadOnly, true).await?;
        admin.session.close().await;
        layout.request_seed(confirmed, false)?;
        Ok(config_text::server(
            &connection,
            &user,
            &preparation.option_file.path,
            preparation.replica_binlog,
        ) + &config_text::binlog(preparation.binlog.as_deref())
            + &layout.router_table(preparation.router.as_ref(), coordinators, &connection.tls)?)
    }
}

/// Logs in as the other members do before a failover.
async fn check_tls(login: &ServerConfig) -> anyhow::Result<()> {
    let session = Session::open(login, TIMEOUT).await.context(server_refused(
        "the cluster's agents connect to servers with TLS: give this server a certificate from \
         their CA (agent.server.tls_ca), and run this command again",
    ))?;
    session.close().await;
    Ok(())
}
