//! What the applier shows of itself.

use plimsoll_mysql_backend::seed::Rows;
use plimsoll_node::explain::Coded;
use plimsoll_replication::report::Seeding;
use plimsoll_replication::report::phase::SEED_COPYING;
use tokio::sync::watch;
use tokio::time::Instant;
use wal::{Lsn, Timestamp};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// Every table has the log up to this record. `None` while that is not so, or not known: no token may be honored.
    pub applied: Option<(Lsn, Timestamp)>,
    /// The first record of the log that the replica may still read. `None`: not known, so keep all.
    pub needed: Option<Lsn>,
    /// Why it does not advance. It tries again, unless [`super::Applier::run`] has returned.
    pub error: Option<Coded>,
    /// Which tables wait for a copy, and why.
    pub stale: Option<Coded>,
    /// The progress of a copy.
    pub copying: Option<Seeding>,
    /// Since this applier started.
    pub tables_copied: u64,
    /// PostgreSQL's version, once it is known.
    pub version: Option<String>,
}

/// Shows how far a copy is, until it is dropped.
pub(super) struct Progress<'a> {
    status: &'a watch::Sender<Status>,
    now: Seeding,
    /// For each table, the part of its estimated size that has not been received.
    left: Vec<u64>,
    started: Instant,
}

impl<'a> Progress<'a> {
    pub fn new(status: &'a watch::Sender<Status>, donor: &str, sizes: Vec<u64>) -> Progress<'a> {
        let (from, bytes_total, tables_total) =
            (donor.to_owned(), sizes.iter().sum(), sizes.len() as u64);
        let now = Seeding { from, bytes_total, tables_total, ..Seeding::default() };
        let mut progress = Progress { status, now, left: sizes, started: Instant::now() };
        progress.phase(SEED_COPYING);
        progress
    }

    pub fn phase(&mut self, phase: &str) {
        (self.now.phase, self.now.eta_seconds) = (phase.to_owned(), None);
        self.show();
    }

    pub fn received(&mut self, rows: &Rows) {
        let Some(left) = self.left.get_mut(rows.table) else { return };
        rows.count_in(&mut self.now, left, self.started.elapsed());
        self.show();
    }

    fn show(&self) {
        self.status.send_modify(|status| status.copying = Some(self.now.clone()));
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        self.status.send_modify(|status| status.copying = None);
    }
}
