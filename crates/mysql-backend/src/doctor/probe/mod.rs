//! Asks a server. Read-only: no statement here changes anything, and none waits behind COMMITs that
//! wait for an ACK (MariaDB's SHOW MASTER STATUS does, and is not asked).

pub(super) mod account;
mod files;
mod readers;
mod replication;
mod settings;
mod tables;

pub use account::writers;
pub(super) use settings::in_option_files;

use plimsoll_mysql::server::{Error, SemiSync, Session, Variables};
use plimsoll_node::config::ServerConfig;

use super::facts::{Facts, Inventory, Role};

/// Collects the facts that an agent checks before an epoch. Fast.
pub async fn facts(
    session: &mut Session,
    server: &ServerConfig,
    role: Role,
) -> Result<Facts, Error> {
    let variables = Variables::global(session).await?;
    let status = Variables::semi_sync_status(session).await?;
    let mut after_restart = settings::after_restart(session, server, &variables).await?;
    if server.manage_settings && server.option_file.is_some() {
        // The server starts read-only while they matter, and its agent sets them before it writes.
        after_restart.retain(|name, _| !super::protection::FLUSHES.contains(&name.as_str()));
    }
    let readers = readers::readers(session, &server.user).await?;
    // An observing agent reads the binlog as an asynchronous replica.
    let attached = SemiSync::of(&variables, &status).is_some_and(|now| now.clients > 0);
    let own_clients = u32::from(attached && readers.iter().any(|reader| reader.ours));
    Ok(Facts {
        role,
        flavor: session.flavor(),
        version: session.version().to_owned(),
        variables,
        status,
        after_restart,
        readers,
        own_clients,
    })
}

/// Names the privileges that this session's account lacks, and that a promotion needs.
pub async fn lacking_privileges(session: &mut Session) -> Result<Option<String>, Error> {
    let account = account::account(session).await?;
    Ok(super::checks::lacking_for_promotion(session.flavor(), &account))
}

/// Slow, because it examines every table.
pub async fn inventory(session: &mut Session, server: &ServerConfig) -> Result<Inventory, Error> {
    let account = account::account(session).await?;
    let writers = account::writers(session, &account.grantee).await?;
    let [without_key, not_transactional] = tables::troublesome(session).await?;
    Ok(Inventory {
        fallback_port: server.fallback_port,
        without_key,
        not_transactional,
        privileged_events: tables::events(session, &writers, &account.grantee).await?,
        writers: super::facts::Listing::of(writers),
        native_sources: replication::native_sources(session).await?,
        account,
    })
}
