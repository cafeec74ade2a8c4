//! Tells the coordinator that a promotion makes progress, so that it is not given up during a long transaction.

use std::time::Duration;

use plimsoll_mysql::server;
use plimsoll_node::config::ServerConfig;

use crate::engine::mysql::health::stuck::CANARY;
use crate::engine::mysql::locks;
use crate::engine::mysql::parts::MysqlParts;

const PERIOD: Duration = Duration::from_millis(500);
/// More sessions at one record mean that the transaction fails again and again.
const SESSIONS_MAX: usize = 3;

/// Runs until the server is writable.
pub(super) async fn report_progress(parts: MysqlParts, server: ServerConfig) {
    // Later records may be the heartbeats of epochs that keep failing.
    let end = parts.log.progress().borrow().written.map(|point| point.lsn);
    let applied = || parts.shared.applying.borrow().applied.min(end);
    let (mut highest, mut sessions, mut before) = (applied(), Vec::new(), None);
    loop {
        tokio::time::sleep(PERIOD).await;
        if parts.shared.now().serving {
            return;
        }
        let now = applied();
        if now > highest {
            (highest, sessions) = (now, Vec::new());
            parts.shared.promotion_advanced();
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
            parts.shared.promotion_advanced();
        }
    }
}

/// The id of the applier's session, if it runs a statement that waits neither for a lock nor for a hanging disk.
async fn busy_session(
    parts: &MysqlParts,
    server: &ServerConfig,
) -> Result<Option<u64>, server::Error> {
    // A session that was closed rolls back as `Killed`. An XA transaction is prepared in a session of its own.
    let sql = format!(
        "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND <> 'Sleep' AND (ID = {} \
         OR USER = {} AND INFO LIKE 'BINLOG%' AND IFNULL(STATE, '') NOT LIKE 'Waiting%') \
         AND IFNULL(STATE, '') NOT LIKE '%semi-sync%'",
        locks::APPLIER,
        server::quote(&server.user)
    );
    let mut session = parts.monitor.slow.lock(server).await?;
    let Some(id) = session.value(sql).await? else { return Ok(None) };
    if locks::applier_wait(&mut session).await?.is_some() {
        return Ok(None);
    }
    session.execute(CANARY).await?;
    Ok(id.parse().ok())
}
