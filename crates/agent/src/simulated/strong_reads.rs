//! Asks each source for closed timestamps, as a router does, and notes one that misses a commit (I11).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_replication::report::MemberRole;
use wal::Timestamp;

use crate::peers::PeerParts;
use crate::peers::read_index::ReadIndex;
use crate::peers::routers::close;

const PAUSE: Duration = Duration::from_millis(200);

/// Shared by all members of a simulation.
#[derive(Debug, Clone, Default)]
pub struct StrongReads {
    /// A planted bug: a source answers without asking its quorum.
    without_quorum: bool,
    record: Arc<Mutex<Record>>,
}

#[derive(Debug, Default)]
struct Record {
    /// Of the newest transaction that any source has acknowledged.
    acknowledged: Option<Timestamp>,
    answered: usize,
    stale: Option<String>,
}

impl StrongReads {
    pub fn new(without_quorum: bool) -> StrongReads {
        StrongReads { without_quorum, ..StrongReads::default() }
    }

    /// The number of answered reads.
    ///
    /// # Errors
    /// One was stale.
    pub fn check(&self) -> Result<usize, String> {
        let record = self.record();
        record.stale.clone().map_or(Ok(record.answered), Err)
    }

    /// The timestamp of the newest transaction that any source has acknowledged.
    pub fn acknowledged(&self) -> Option<Timestamp> {
        self.record().acknowledged
    }

    pub(super) async fn run(self, parts: PeerParts) {
        tokio::join!(self.note_commits(&parts), self.read(&parts));
    }

    async fn note_commits(&self, parts: &PeerParts) {
        let mut applied = parts.applied.watch();
        while applied.changed().await.is_ok() {
            let mut record = self.record();
            record.acknowledged = record.acknowledged.max(last_acknowledged(parts));
        }
    }

    async fn read(&self, parts: &PeerParts) {
        let read_index = ReadIndex::default();
        loop {
            tokio::time::sleep(PAUSE).await;
            if parts.shared.watch().borrow().role != MemberRole::Source {
                continue;
            }
            let needed = self.record().acknowledged;
            let closed = match self.without_quorum {
                true => last_acknowledged(parts),
                false => close(parts, &read_index).await,
            };
            let Some(closed) = closed else { continue };
            let mut record = self.record();
            record.answered += 1;
            if let Some(needed) = needed.filter(|needed| closed < *needed) {
                let name = &parts.config.name;
                record.stale = Some(format!("{name} closed {closed} after the commit of {needed}"));
            }
        }
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn last_acknowledged(parts: &PeerParts) -> Option<Timestamp> {
    let released = parts.shared.ack_state().released?;
    Some(parts.freshness.names.last(released.lsn)?.timestamp)
}
