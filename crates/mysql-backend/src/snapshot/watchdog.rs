//! Interrupts a statement of the snapshot when another session waits for a table.
//!
//! DDL waits for the metadata lock of a running SELECT, and all later writers wait behind the DDL. The process list
//! does not say who holds the lock, so any waiting session counts. At an external source we may not see that list, and
//! test whether a new reader of the table would have to wait.

use std::time::Duration;

use plimsoll_mysql::server::{self, Flavor, Session, external};
use plimsoll_node::config::ServerConfig;
use tokio_util::sync::CancellationToken;

/// About the longest that a session waits for the snapshot.
pub(super) const PERIOD: Duration = Duration::from_millis(200);
/// The lock wait and MySQL's limit on a statement's time.
const TIMED_OUT: [u16; 2] = [1205, 3024];

/// Opens a session at the server of `reader`, where its id means `reader`.
pub(super) async fn beside(
    reader: &mut Session,
    server: &ServerConfig,
    deadline: Duration,
) -> Result<Session, server::Error> {
    let uuid = if reader.is_external() { Some(server::identity(reader).await?.uuid) } else { None };
    at(server, uuid.as_deref(), deadline).await
}

/// Opens a session, unless another server than `uuid` answers at the address.
pub(super) async fn at(
    server: &ServerConfig,
    uuid: Option<&str>,
    deadline: Duration,
) -> Result<Session, server::Error> {
    let mut session = Session::open(server, deadline).await?;
    if let Some(uuid) = uuid {
        external::expect_server(&mut session, uuid).await?;
    }
    Ok(session)
}

/// Whether a request for an exclusive lock blocks new readers of one of these tables.
pub(super) async fn is_awaited(
    session: &mut Session,
    tables: &[String],
) -> Result<bool, server::Error> {
    let prefix = match session.flavor() {
        Flavor::Mariadb => "SET STATEMENT lock_wait_timeout=0 FOR SELECT",
        Flavor::Mysql => "SELECT /*+ MAX_EXECUTION_TIME(100) */",
    };
    let probes: Vec<String> =
        tables.iter().map(|it| format!("{prefix} 1 FROM {it} LIMIT 0")).collect();
    let mut times_out = async |sql: String| match session.execute(sql).await {
        Ok(_) => Ok(Some(false)),
        Err(error) => error.number().map(|it| TIMED_OUT.contains(&it).then_some(true)).ok_or(error),
    };
    if let Some(answer) = times_out(probes.join(";")).await? {
        return Ok(answer);
    }
    // A table that is gone has hidden those after it.
    for probe in probes {
        if times_out(probe).await? == Some(true) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Watches the session `reader` until `finished`. Cancels `interrupted` before it kills the statement.
pub(super) async fn watch(
    session: &mut Session,
    (reader, table): (u32, &str),
    finished: &CancellationToken,
    interrupted: &CancellationToken,
) -> Result<(), server::Error> {
    // A metadata lock, a table-level lock or a flush.
    let waiting = format!(
        "SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for table%' AND ID<>{reader} LIMIT 1"
    );
    while finished.run_until_cancelled(tokio::time::sleep(PERIOD)).await.is_some() {
        let waits = match session.is_external() {
            true => is_awaited(session, &[table.to_owned()]).await?,
            false => session.value(&waiting).await?.is_some(),
        };
        if waits && !finished.is_cancelled() {
            interrupted.cancel();
            return kill_query(session, reader).await;
        }
    }
    Ok(())
}

/// Ends the statement of a session that only reads. Its transaction stays open.
pub(super) async fn kill_query(session: &mut Session, id: u32) -> Result<(), server::Error> {
    session.execute(format!("KILL QUERY {id}")).await.map(drop)
}
