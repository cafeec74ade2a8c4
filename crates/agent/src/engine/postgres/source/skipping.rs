//! PostgreSQL 16 sends logical changes that the quorum lacks. After a failover their consumer is past the fork, and skips
//! the new primary's commits up to its own position.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};
use plimsoll_postgres::Error;
use plimsoll_postgres::session::{Session, text};
use tokio::time::sleep;

use crate::engine::postgres::server::Server;
use crate::state::{Shared, Topic};

const POLL: Duration = Duration::from_millis(250);
/// For each slot: whether it has moved past the fork, and whether its consumer has asked to start past it.
const SLOTS: &str = r"SELECT slot_name, confirmed_flush_lsn > fork,
    (SELECT substring(query FROM '(?i)^START_REPLICATION\s.*\sLOGICAL\s+([0-9A-F]{1,8}/[0-9A-F]{1,8})')::pg_lsn > fork
     FROM pg_stat_get_activity(active_pid) WHERE pid = active_pid)
    FROM pg_replication_slots, pg_last_wal_replay_lsn() fork";

/// Leaves at least a segment after the fork without commits, so that most such consumers skip nothing.
pub(super) async fn leave_gap(session: &Session) -> Result<(), Error> {
    let sql = "SELECT pg_switch_wal(); SELECT pg_log_standby_snapshot(); SELECT pg_switch_wal()";
    session.rows(sql).await.map(drop)
}

/// The alarm ends with this.
struct Consumers {
    shared: Shared,
    /// The slots that nobody has read since the promotion.
    unread: BTreeSet<String>,
    ahead: BTreeSet<String>,
}

impl Drop for Consumers {
    fn drop(&mut self) {
        if !self.ahead.is_empty() {
            self.shared.alarm(Topic::Slots, None);
        }
    }
}

/// From a promotion on, reports each consumer that returns past the fork, until its slot is dropped.
pub(super) async fn report(shared: Shared, server: Server) {
    let unread = server.stored.borrow().slots.keys().cloned().collect();
    let mut consumers = Consumers { shared, unread, ahead: BTreeSet::new() };
    while let Err(error) = Box::pin(consumers.watch(&server)).await {
        tracing::debug!(%error, "cannot check the logical consumers");
        sleep(4 * POLL).await;
    }
}

impl Consumers {
    async fn watch(&mut self, server: &Server) -> Result<(), Error> {
        let session = Session::connect(server.config()).await?;
        while !self.unread.is_empty() || !self.ahead.is_empty() {
            let (rows, before) = (session.rows(SLOTS).await?, self.ahead.clone());
            let slot = |name: &str| rows.iter().find(|row| text(row, 0) == name);
            let asks_past_fork = |name: &String| slot(name).is_some_and(|row| text(row, 2) == "t");
            self.ahead.extend(self.unread.extract_if(.., asks_past_fork));
            self.unread.retain(|name| slot(name).is_some_and(|row| text(row, 1) == "f"));
            self.ahead.retain(|name| slot(name).is_some());
            let names = Vec::from_iter(self.ahead.iter().cloned()).join(", ");
            let why = format!(
                "the consumer of the logical slot {names} had read past the failover: it may have changes that were \
                 removed, and skip later ones. Drop the slot, and give the consumer a new snapshot"
            );
            // The task of an earlier promotion may have raised it.
            if self.ahead != before {
                let alarm = (!names.is_empty()).then(|| Coded::new(Code::SLOT_FAILOVER, why));
                self.shared.alarm(Topic::Slots, alarm);
            }
            sleep(POLL).await;
        }
        Ok(())
    }
}
