//! For `plimsoll leave`: undoes what a stopped agent has changed at its server.

use std::path::Path;

use plimsoll_node::config::{AgentConfig, PostgresServerConfig};
use plimsoll_postgres::session::Session;

use super::former_settings::{self as settings, NAMES};
use super::replica::slots::sync::drop_copies;
use super::server::Server;
use super::stored::Stored;

/// Whether `plimsoll detach` has handed the standby of the agent with this `data_dir` back to native replication.
pub fn is_detached_standby(data_dir: &Path) -> bool {
    Stored::read(data_dir).is_some_and(|stored| stored.detached)
}

/// Drops the agent's slots, and restores the settings that it has replaced.
///
/// # Errors
/// The server's, or `postgres.json` cannot be used.
pub async fn restore_postgres(
    agent: &AgentConfig,
    config: &PostgresServerConfig,
    session: &Session,
    is_source: bool,
) -> anyhow::Result<()> {
    let server = Server::open(agent, config)?;
    session.drop_slots().await?;
    // Another primary's waiting COMMITs are not in the log, and must not succeed.
    if !is_source && !session.in_recovery().await? {
        return Ok(());
    }
    let mut former = settings::former(&server, session).await?;
    if is_source {
        server.directory.set_standby_signal(false)?;
        let names = settings::effective(session, &former, NAMES).await?;
        if !names.is_empty() && !settings::are_streaming(session, &names).await? {
            settings::set(&mut former, NAMES, String::new());
        }
    } else if server.tail().is_none() {
        drop_copies(&server, session).await?;
    }
    Ok(settings::restore(&server, session, &former).await?)
}
