//! Finds the moment to stop the native replicas of a server that applies without a binlog. They would show no lag.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_mysql_backend::apply::missed_by_readers;
use plimsoll_node::config::AgentServer;
use plimsoll_node::poll;

use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::replica_binlog::logs_applied;

const PERIOD: Duration = Duration::from_secs(1);

/// Returns when a reader that is not yet in `stopped` misses a transaction. The next applier then marks the gap in the
/// binlog as it starts, while nothing else writes to the server.
pub(super) async fn due(parts: &MysqlParts, server: &AgentServer, stopped: &mut BTreeSet<String>) {
    if logs_applied(&parts.shared, server) {
        return std::future::pending().await;
    }
    loop {
        poll::pause(PERIOD).await;
        let readers = parts.rejoin.readers.borrow().clone();
        stopped.retain(|name| readers.contains(name));
        // A new applier would begin a long transaction again.
        let may_restart =
            parts.applier.working().is_some() && parts.shared.applying.borrow().long.is_none();
        if readers != *stopped && may_restart && misses_any(parts, server).await.is_some() {
            *stopped = readers;
            return;
        }
    }
}

async fn misses_any(parts: &MysqlParts, server: &AgentServer) -> Option<()> {
    let (applied, _) = parts.applied.now()?;
    let mut session = parts.monitor.slow.lock(&server.connection).await.ok()?;
    missed_by_readers(&mut session, parts.log.reader(), applied).await.ok()?.map(drop)
}
