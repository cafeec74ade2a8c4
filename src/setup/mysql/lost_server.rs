//! Restores an agent's access to a server that was reinitialized after its data directory was lost.

use std::path::Path;

use plimsoll_node::config::{AgentPart, ConfigFile};

use super::accounts;
use super::login::{Admin, TIMEOUT};
use crate::server::{self, Session};
use crate::setup::url::ServerUrl;
use crate::setup::{confirm, server_refused};
use crate::terminal::output::say;

/// Creates the agent's accounts, and makes the server read-only. Returns `false` if the server is not the one in
/// `file`, or does not refuse the agent. Its settings are in the option file, which is not in the data directory.
pub(crate) fn restore_accounts(
    file: &ConfigFile,
    (url, password_file): (&ServerUrl, Option<&Path>),
    yes: bool,
) -> anyhow::Result<bool> {
    let agent = file.agent(&[AgentPart::Server])?;
    let Some(own) = agent.server().map(|server| &server.connection) else { return Ok(false) };
    crate::setup::block_on(async {
        match Session::open(own, TIMEOUT).await {
            Err(error) if error.is_denial() => {}
            Err(_) => return Ok(false),
            Ok(session) => {
                session.close().await;
                return Ok(false);
            }
        }
        let mut admin = Admin::log_in(url, password_file).await?;
        if admin.session.value("SELECT @@port").await? != Some(own.port.to_string()) {
            return Ok(false);
        }
        let has_account =
            format!("SELECT 1 FROM mysql.user WHERE User = {}", server::quote(&own.user));
        if admin.session.value(has_account).await?.is_some() {
            let text = format!(
                "the server has the account {:?}, but refuses its login: correct its password",
                own.user
            );
            return Err(server_refused(text).into());
        }
        accounts::check_no_member(&mut admin.session).await?;
        say(format!(
            "The server of {} has no account for its agent. It gets one, and becomes read-only.",
            agent.name
        ))?;
        confirm(yes, "Make these changes?", "--yes")?;
        accounts::create(&mut admin, own, (&own.user, own.password.reveal())).await?;
        server::set_read_only(&mut admin.session, true).await?;
        admin.session.close().await;
        Ok(true)
    })
}
