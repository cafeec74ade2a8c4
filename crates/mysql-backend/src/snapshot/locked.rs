//! Opens a MySQL snapshot under a global read lock that is held for one packet of statements.
//!
//! It is the last resort, for a source without GTIDs or one that never pauses between commits.

use std::time::Duration;

use plimsoll_mysql::server::{self, Session, text, version};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wal::BinlogPosition;

use super::{Error, watchdog};

/// The lock request is withdrawn after this time, because writers wait behind it.
const WAIT_MAX: Duration = Duration::from_millis(400);
/// A statement that is seen twice, this far apart, may go on for long.
const APART: Duration = Duration::from_millis(200);
/// The statement was killed, or did not get its lock.
const NOT_LOCKED: [u16; 2] = [1317, 1205];

/// Statements that may have a table open. In protect mode, one of the agent's always waits for a user-level lock.
const RUNNING: &str = "SELECT ID,TIME>0,CRC32(INFO) FROM information_schema.PROCESSLIST \
                       WHERE INFO IS NOT NULL AND ID<>CONNECTION_ID() AND INFO<>'COMMIT' \
                       AND INFO NOT LIKE 'DO GET_LOCK(_plimsoll.watch.%'";

/// One attempt. Returns the snapshot's binlog position, or `None` if a running statement is in the way.
///
/// # Errors
/// The server's.
pub async fn open(
    session: &mut Session,
    second: &mut Session,
) -> Result<Option<BinlogPosition>, Error> {
    // The flush waits for each open table, and that table stays blocked even if the flush is killed.
    let before = second.rows(RUNNING).await?;
    sleep(APART).await;
    if second.rows(RUNNING).await?.iter().any(|row| text(row, 1) == "1" || before.contains(row)) {
        return Ok(None);
    }
    let (id, finished) = (session.id(), CancellationToken::new());
    let locking = async {
        let _finished = finished.clone().drop_guard();
        Box::pin(under_lock(session)).await
    };
    let withdrawing = async {
        match finished.run_until_cancelled(sleep(WAIT_MAX)).await {
            Some(()) => watchdog::kill_query(second, id).await,
            None => Ok(()),
        }
    };
    let (position, withdrawn) = tokio::join!(locking, withdrawing);
    // The KILL may have come after the lock, or may end the next statement.
    if session.execute("UNLOCK TABLES").await.is_err() {
        session.execute("UNLOCK TABLES").await?;
    }
    withdrawn?;
    match position {
        Err(error) if error.number().is_some_and(|number| NOT_LOCKED.contains(&number)) => Ok(None),
        position => {
            Ok(position.map_err(|error| error.or_privilege("block writes briefly", "RELOAD"))?)
        }
    }
}

/// In one packet, so that the server releases the lock even if this process stops.
async fn under_lock(session: &mut Session) -> Result<Option<BinlogPosition>, server::Error> {
    let renamed = version::numbers(session.version()) >= Some((8, 2, 0));
    let status = if renamed { "SHOW BINARY LOG STATUS" } else { "SHOW MASTER STATUS" };
    let sql = format!(
        "ROLLBACK;SET lock_wait_timeout=1;FLUSH NO_WRITE_TO_BINLOG TABLES WITH READ LOCK;\
         START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY;{status};UNLOCK TABLES;SET lock_wait_timeout=10"
    );
    let (mut rows, mut position) = (session.stream(sql.as_bytes()).await?, None);
    while let Some(row) = rows.next().await? {
        position =
            text(&row, 1).parse().ok().map(|offset| BinlogPosition::new(text(&row, 0), offset));
    }
    Ok(position)
}
