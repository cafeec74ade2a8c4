//! Interrupts a statement of the snapshot when another session waits for a table.
//!
//! DDL waits for the metadata lock of a running SELECT, and all later writers wait behind the DDL. The process list
//! does not say who holds the lock, so any waiting session counts.

use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use tokio_util::sync::CancellationToken;

/// About the longest that a session waits for the snapshot.
const PERIOD: Duration = Duration::from_millis(200);

/// Watches the session `reader` until `finished`. Cancels `interrupted` before it kills the statement.
pub(super) async fn watch(
    session: &mut Session,
    reader: u32,
    finished: &CancellationToken,
    interrupted: &CancellationToken,
) -> Result<(), server::Error> {
    // A metadata lock, a table-level lock or a flush.
    let waiting = format!(
        "SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for table%' AND ID<>{reader} LIMIT 1"
    );
    while finished.run_until_cancelled(tokio::time::sleep(PERIOD)).await.is_some() {
        if session.value(&waiting).await?.is_some() && !finished.is_cancelled() {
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
