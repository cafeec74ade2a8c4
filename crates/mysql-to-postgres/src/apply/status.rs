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
    /// Every table has the log up to this record. `None` while that is not so, or not known.
    pub applied: Option<(Lsn, Timestamp)>,
    /// The first record of the log that the replica may still read. `None`: not known, so keep all.
    pub needed: Option<Lsn>,
    /// Why it does not advance. It tries again, unless [`super::Applier::run`] has returned.
    pub error: Option<Coded>,
    /// Which tables wait for a copy, and why.
    pub stale: Option<Coded>,
    /// Why some tables neither follow nor get their copy.
    pub stopped: Option<Coded>,
    /// The progress of a copy.
    pub copying: Option<Seeding>,
    /// Since this applier started.
    pub tables_copied: u64,
    /// When it last committed a change of rows or definitions, or else when it connected.
    pub changed: Option<Instant>,
    /// PostgreSQL's version, once it is known.
    pub version: Option<String>,
}

/// What the earlier rounds of a copy have put in place.
#[derive(Clone, Copy)]
pub(super) struct Done {
    bytes: u64,
    tables: u64,
    started: Instant,
}

/// Shows how far a copy is, until it is dropped.
pub(super) struct Progress {
    status: watch::Sender<Status>,
    now: Seeding,
    /// For each table of this round, the part of its estimated size that has not been received.
    left: Vec<u64>,
    before: Done,
    /// [`Status::tables_copied`] when the round began.
    copied: u64,
}

impl Progress {
    /// `sizes` are those of this round's tables, and `deferred` is the number and the size of the later ones.
    pub fn new(
        status: &watch::Sender<Status>,
        donor: &str,
        (sizes, deferred): (Vec<u64>, (u64, u64)),
        done: Option<Done>,
    ) -> Progress {
        let before = done.unwrap_or(Done { bytes: 0, tables: 0, started: Instant::now() });
        let (Done { bytes, tables, .. }, copied) = (before, status.borrow().tables_copied);
        let (bytes_total, tables_total) = (
            bytes + sizes.iter().sum::<u64>() + deferred.1,
            tables + sizes.len() as u64 + deferred.0,
        );
        let now = Seeding {
            from: donor.to_owned(),
            bytes,
            bytes_total,
            tables,
            tables_total,
            ..Seeding::default()
        };
        let mut progress = Progress { status: status.clone(), now, left: sizes, before, copied };
        progress.phase(SEED_COPYING);
        progress
    }

    pub fn phase(&mut self, phase: &str) {
        (self.now.phase, self.now.eta_seconds) = (phase.to_owned(), None);
        self.show();
    }

    pub fn received(&mut self, rows: &Rows) {
        let Some(left) = self.left.get_mut(rows.table) else { return };
        rows.count_in(&mut self.now, left, self.before.started.elapsed());
        self.show();
    }

    /// A table that was received but not put in place is read again, and counts then.
    pub fn done(self) -> Done {
        match self.status.borrow().tables_copied - self.copied {
            0 => self.before,
            kept => {
                Done { bytes: self.now.bytes, tables: self.before.tables + kept, ..self.before }
            }
        }
    }

    fn show(&self) {
        let now = (!self.left.is_empty()).then(|| self.now.clone());
        self.status.send_modify(|status| status.copying = now);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.status.send_modify(|status| status.copying = None);
    }
}
