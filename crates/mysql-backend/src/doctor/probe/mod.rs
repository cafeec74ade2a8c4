//! Asks a server. Read-only: no statement here changes anything, and none waits behind COMMITs that
//! wait for an ACK (MariaDB's SHOW MASTER STATUS does, and is not asked).

pub(super) mod account;
mod files;
mod settings;
mod tables;

pub use account::writers;
pub(super) use settings::in_option_files;

use plimsoll_mysql::server::{Error, Flavor, SemiSync, Session, Variables, text};
use plimsoll_node::config::ServerConfig;

use super::facts::{Facts, Inventory, Listing, Reader, Role};

/// On MariaDB, of an account without SLAVE MONITOR.
const ACCESS_DENIED: u16 = 1227;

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
    let readers = binlog_readers(session, &server.user).await?;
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
        writers: Listing::of(writers),
        native_sources: native_sources(session).await?,
        account,
    })
}

/// The sessions that read the binlog. Ours are those of our account.
async fn binlog_readers(session: &mut Session, user: &str) -> Result<Vec<Reader>, Error> {
    // Columns: Id, User, Host, db, Command, …
    let rows = session.rows("SHOW PROCESSLIST").await?;
    let reads = rows.iter().filter(|row| text(row, 4).starts_with("Binlog Dump"));
    Ok(reads
        .map(|row| Reader { user: text(row, 1), host: text(row, 2), ours: text(row, 1) == user })
        .collect())
}

/// The hosts that the server replicates from now. The host's column differs between flavors.
async fn native_sources(session: &mut Session) -> Result<Option<Listing>, Error> {
    let (sql, column) = match session.flavor() {
        Flavor::Mysql => (
            "SELECT c.HOST FROM performance_schema.replication_connection_configuration c \
             JOIN performance_schema.replication_applier_status a \
             ON a.CHANNEL_NAME = c.CHANNEL_NAME WHERE a.SERVICE_STATE = 'ON' \
             AND c.CHANNEL_NAME NOT LIKE 'group_replication%'",
            0,
        ),
        // Connection_name, Slave_SQL_State, Slave_IO_State, Master_Host
        Flavor::Mariadb => ("SHOW ALL SLAVES STATUS", 3),
    };
    let rows = match session.rows(sql).await {
        Ok(rows) => rows,
        Err(error) if error.number() == Some(ACCESS_DENIED) => return Ok(None),
        Err(error) => return Err(error),
    };
    // MariaDB: a stopped applier has no state (column 1).
    let runs = rows.iter().filter(|row| column == 0 || !text(row, 1).is_empty());
    Ok(Some(Listing::of(runs.map(|row| text(row, column)).collect())))
}
