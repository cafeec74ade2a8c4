//! Opens a MySQL snapshot at a known binlog position, by making new writes wait for a moment.
//!
//! It is the last resort, for a source whose snapshots have no known position otherwise.
//!
//! New writes queue behind a request for the global read lock. That request is never granted, because another session
//! holds a write lock on a table of ours. So no table is flushed: a flush waits for each running query, and keeps that
//! query's tables blocked even after the flush is killed.

use std::time::Duration;

use plimsoll_mysql::server::{Error, Session, binlog_end};
use plimsoll_node::config::ServerConfig;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use wal::BinlogPosition;

use super::begin::OPEN;

/// The server itself ends the pause after this time, even if this process has stopped.
const PAUSE_MAX: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const DEADLINE: Duration = Duration::from_secs(10);
const LOCK_WAIT_TIMEOUT: u16 = 1205;
const UNKNOWN_THREAD: u16 = 1094;

/// Sessions that may be committing: all but those in a lasting state that is known to precede the commit.
const MAY_COMMIT: &str = "SELECT ID FROM information_schema.PROCESSLIST WHERE ID<>CONNECTION_ID() \
    AND COMMAND NOT IN ('Sleep','Daemon','Binlog Dump','Binlog Dump GTID') AND IFNULL(STATE,'') NOT IN \
    ('Waiting for global read lock','Waiting for table metadata lock','Waiting for table level lock', \
    'Waiting for table flush','Waiting for backup lock','User lock','User sleep','executing','Sending data', \
    'Sending to client','update','updating','Searching rows for update','altering table','copy to tmp table', \
    'Waiting for source to send event','Waiting for an event from Coordinator', \
    'Replica has read all relay log; waiting for more updates')";

/// One attempt. Returns the snapshot's binlog position, or `None` if commits went on during the pause.
pub async fn open(
    session: &mut Session,
    config: &ServerConfig,
) -> Result<Option<BinlogPosition>, Error> {
    if let Some(position) = between_commits(session, Instant::now()).await? {
        return Ok(Some(position));
    }
    let mut blocker = Session::open(config, DEADLINE).await?;
    blocker.execute("SET lock_wait_timeout=1, wait_timeout=2").await?;
    let gate = Session::open(config, DEADLINE).await?;
    // The second sleep lets the killed request leave the queue.
    let (id, seconds) = (gate.id(), PAUSE_MAX.as_secs_f32());
    let sql = format!(
        "LOCK TABLES plimsoll.canary WRITE;DO SLEEP({seconds});KILL {id};DO SLEEP({seconds});UNLOCK TABLES"
    );
    let (locked, is_locked) = oneshot::channel();
    let blocking = blocker.execute_observed(sql.as_bytes(), move || {
        // The receiver is gone only if this attempt was dropped.
        let _ = locked.send(());
    });
    let pausing = async {
        match is_locked.await {
            Ok(()) => Box::pin(in_pause(session, gate)).await,
            Err(_) => Ok(None),
        }
    };
    let (blocked, position) = tokio::join!(blocking, pausing);
    tracing::info!("made new writes wait for a moment, to find a snapshot's position");
    blocker.close().await;
    let opened = match blocked {
        Err(error) if !matches!(error.number(), Some(LOCK_WAIT_TIMEOUT | UNKNOWN_THREAD)) => {
            Err(error)
        }
        _ => position,
    };
    opened.map_err(|error| error.or_privilege("pause writes briefly", "RELOAD, LOCK TABLES"))
}

/// The blocker has its lock.
async fn in_pause(
    session: &mut Session,
    mut gate: Session,
) -> Result<Option<BinlogPosition>, Error> {
    let (id, until) = (gate.id(), Instant::now() + PAUSE_MAX);
    let opening = async {
        let mut position = Ok(None);
        while matches!(position, Ok(None)) && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
            position = between_commits(session, until).await;
        }
        // If this fails, the blocker does it, or has done it.
        let _ = session.execute(format!("KILL {id}")).await;
        position
    };
    let request =
        "SET lock_wait_timeout=1;FLUSH NO_WRITE_TO_BINLOG TABLES WITH READ LOCK;UNLOCK TABLES";
    match tokio::join!(gate.execute(request), opening) {
        (Err(error @ Error::Server { code: 1227, .. }), _) => Err(error),
        (_, position) => position,
    }
}

/// A snapshot shows exactly the binlog if that does not grow, and each commit that was under way has ended before.
async fn between_commits(
    session: &mut Session,
    until: Instant,
) -> Result<Option<BinlogPosition>, Error> {
    session.execute("ROLLBACK").await?;
    let before = binlog_end(session).await?;
    let mut committing = session.rows(MAY_COMMIT).await?;
    while !committing.is_empty() {
        if Instant::now() >= until {
            return Ok(None);
        }
        sleep(POLL_INTERVAL).await;
        let still = session.rows(MAY_COMMIT).await?;
        committing.retain(|id| still.contains(id));
    }
    session.execute(OPEN).await?;
    Ok((binlog_end(session).await? == before).then_some(before))
}
