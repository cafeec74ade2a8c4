//! Tells the coordinator that a promotion makes progress, so that it is not given up during a long transaction,
//! and ends the sessions whose locks block it.

use std::time::{Duration, Instant};

use plimsoll_mysql::server;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;
use wal::LogPoint;

use crate::engine::mysql::health::disks::CANARY;
use crate::engine::mysql::locks;
use crate::engine::mysql::parts::MysqlParts;

const PERIOD: Duration = Duration::from_millis(500);
/// More sessions at one record mean that the transaction fails again and again.
const SESSIONS_MAX: usize = 3;

/// Runs until the server is writable.
pub(super) async fn report_progress(parts: MysqlParts, server: ServerConfig) {
    let (mut highest, mut sessions, mut before) =
        (parts.shared.applying.borrow().applied, Vec::new(), None);
    let (former, mut end) = (parts.log.progress().borrow().promised, None);
    let advanced = || {
        parts.lock_wait().clear();
        parts.shared.promotion_advanced();
    };
    loop {
        tokio::time::sleep(PERIOD).await;
        if parts.shared.now().serving {
            return parts.lock_wait().clear();
        }
        // The backlog ends where this role has first written to the log. Epochs that keep failing add more.
        let log = parts.log.progress().borrow().clone();
        let is_own = |point: &LogPoint| {
            log.promised != former && log.promised.is_some_and(|own| own.epoch == point.epoch)
        };
        end = end.or(log.written.filter(is_own));
        let now =
            parts.shared.applying.borrow().applied.min(end.or(log.written).map(|point| point.lsn));
        if now > highest {
            (highest, sessions) = (now, Vec::new());
            advanced();
            continue;
        }
        // A server that does not answer makes no progress.
        let busy = busy_session(&parts, &server).await.unwrap_or_default();
        // Twice in a row, because an idle applier also sends a query now and then.
        let Some(id) = std::mem::replace(&mut before, busy).filter(|id| busy == Some(*id)) else {
            continue;
        };
        if !sessions.contains(&id) && sessions.len() < SESSIONS_MAX {
            sessions.push(id);
        }
        if sessions.contains(&id) {
            advanced();
        }
    }
}

/// The id of the applier's session, if it runs a statement that waits neither for a lock nor for a full or hanging disk.
async fn busy_session(
    parts: &MysqlParts,
    server: &ServerConfig,
) -> Result<Option<u64>, server::Error> {
    // A session that was closed rolls back as `Killed`. An XA transaction is prepared in a session of its own.
    let sql = format!(
        "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND <> 'Sleep' AND (ID = {} \
         OR USER = {} AND (INFO LIKE 'BINLOG%' OR INFO LIKE '/* run %') AND IFNULL(STATE, '') NOT LIKE 'Waiting%') \
         AND IFNULL(STATE, '') NOT LIKE '%semi-sync%' AND IFNULL(STATE, '') NOT LIKE 'Waiting% space%'",
        locks::APPLIER,
        server::quote(&server.user)
    );
    let mut session = parts.monitor.slow.lock(server).await?;
    let id = session.value(sql).await?;
    let lock = match locks::promotion_wait(&mut session, &server.user).await? {
        None if id.is_some() => locks::applier_wait(&mut session).await?,
        backup => backup,
    };
    let is_only_choice = parts.link.controls().only_choice.as_ref() == Some(&parts.config.name);
    let suspects =
        lock.as_ref().and_then(|lock| parts.lock_wait().note(lock, is_only_choice, Instant::now()));
    if let Some((lock, suspects)) = lock.as_ref().zip(suspects)
        && let Some(killed) = lock.kill_holders(&mut session, &server.user, suspects).await?
    {
        tracing::warn!(code = %Code::REPLICA_BLOCKED, killed, "ended sessions because a lock held up the promotion");
    }
    let Some(id) = id.filter(|_| lock.is_none()) else { return Ok(None) };
    session.execute(CANARY).await?;
    Ok(id.parse().ok())
}
