//! Executes records before they are committed, so that only the COMMIT is left to do.
//!
//! An idle replica sends rows to its server as soon as they are written to this member's log. No quorum may have them
//! yet, and another shipper may still replace them. So the server transaction stays open until they are visible or the
//! next regular step arrives, and COMMIT is sent only for the same records (I4). Epoch and LSN identify a record,
//! because each epoch has one shipper (I5). Otherwise, or after [`OPEN_MAX`], the transaction is rolled back. Errors
//! are left for the regular path to find and report.

use std::time::Duration;

use plimsoll_mysql::server::session_state::LOCK_WAITS;
use tokio::time::Instant;
use wal::{Epoch, Lsn};

use super::worker::{Early, Worker};
use crate::apply::Error;
use crate::apply::plan::schedule::{Item, Mark, Step};
use crate::apply::plan::work::Work;

/// How long rows may stay locked while the transaction waits for a quorum.
const OPEN_MAX: Duration = Duration::from_millis(200);
/// Early execution pauses this long after a rollback. Otherwise a slow quorum would cause all work to be done twice.
const PAUSE: Duration = Duration::from_secs(10);
/// Rows that take this long would not be much faster in a batch, so they count toward the replica's load.
const SLOW: Duration = Duration::from_millis(5);
/// Lock waits are short, because the records may be replaced meanwhile.
const SHORT_LOCK_WAITS: &str = "SET lock_wait_timeout=1,innodb_lock_wait_timeout=1";

/// Whether a step begins with exactly these records.
fn begins_with<W>(step: &Step<W>, marks: &[Mark]) -> bool {
    let Step::Batch(items) = step else { return false };
    items.len() >= marks.len() && items.iter().zip(marks).all(|(item, mark)| item.mark == *mark)
}

/// Whether this very record is visible. Then so are those that came before it in its frame (I15).
fn is_committed(
    mark: &Mark,
    visible: Option<Lsn>,
    epoch_at: impl Fn(Lsn) -> Option<Epoch>,
) -> bool {
    Some(mark.lsn) <= visible && epoch_at(mark.lsn) == Some(mark.epoch)
}

impl Worker<'_> {
    /// Executes `items` without a COMMIT, if they are the next records.
    ///
    /// Fails only if the session is lost. If the server refuses the rows, the regular path reports that.
    pub async fn execute_early(
        &mut self,
        items: Vec<Item<Work>>,
        visible: Option<Lsn>,
    ) -> Result<(), Error> {
        let first = items.first().map(|item| item.mark.lsn);
        let next = first == Some(Lsn::after(self.at)) && visible < first;
        if !next || self.intent.is_some() || Instant::now() < self.early_from {
            return Ok(());
        }
        if !self.can_roll_back(&items).await? {
            return Ok(());
        }
        // With temporary tables, each transaction sets its own timeout.
        let is_set = self.short_lock_waits && !self.temporary.any_open();
        let began = Instant::now();
        match self.share_open(&items, (!is_set).then_some(SHORT_LOCK_WAITS)).await {
            Ok(true) => {
                if began.elapsed() >= SLOW {
                    self.count_busy(began.elapsed());
                }
                self.short_lock_waits = true;
                let marks = items.iter().map(|item| item.mark).collect();
                self.early = Some(Early { marks, until: Instant::now() + OPEN_MAX });
            }
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(%error, "early execution failed");
                self.roll_back_early().await?;
            }
        }
        Ok(())
    }

    /// Rolls back the early transaction. Fails only if the session is lost.
    pub async fn roll_back_early(&mut self) -> Result<(), Error> {
        self.early = None;
        self.early_from = Instant::now() + PAUSE;
        self.session.execute(format!("ROLLBACK;SET {LOCK_WAITS}")).await?;
        self.short_lock_waits = false;
        Ok(())
    }

    /// The short timeouts stay from one early execution to the next. Call this before any other work that takes locks.
    pub async fn restore_lock_waits(&mut self) -> Result<(), Error> {
        if std::mem::take(&mut self.short_lock_waits) {
            self.session.execute(format!("SET {LOCK_WAITS}")).await?;
        }
        Ok(())
    }

    /// Commits or rolls back the early transaction, and returns the rest of `step`.
    ///
    /// If the COMMIT fails, the next session reads the outcome from the checkpoint (I8).
    pub async fn settle(&mut self, step: Step<Work>) -> Result<Option<Step<Work>>, Error> {
        let Some(early) = self.early.take() else { return Ok(Some(step)) };
        if !begins_with(&step, &early.marks) {
            self.roll_back_early().await?;
            return Ok(Some(step));
        }
        let Step::Batch(mut items) = step else { return Ok(Some(step)) };
        let rest = items.split_off(early.marks.len());
        if let Some(mark) = early.marks.last() {
            self.commit_early(*mark).await?;
        }
        Ok(match rest.last() {
            None => None,
            Some(last) if rest.iter().all(|item| matches!(item.work, Work::Control)) => {
                Some(Step::Advance(last.mark))
            }
            Some(_) => Some(Step::Batch(rest)),
        })
    }

    /// Commits the early transaction as soon as it is visible, without waiting for the reader thread. Returns the last
    /// committed record. The caller drops the items up to it when they arrive. Fails as [`Worker::settle`] does.
    pub async fn commit_if_visible(&mut self, visible: Option<Lsn>) -> Result<Option<Lsn>, Error> {
        let last = self.early.as_ref().and_then(|early| early.marks.last().copied());
        let epoch_at = |lsn| Some(self.parts.reader.point_at(lsn).ok()??.epoch);
        let Some(mark) = last.filter(|mark| is_committed(mark, visible, epoch_at)) else {
            return Ok(None);
        };
        self.early = None;
        self.commit_early(mark).await?;
        Ok(Some(mark.lsn))
    }

    async fn commit_early(&mut self, last: Mark) -> Result<(), Error> {
        self.parts.shown.may_show(last.timestamp);
        self.session.execute_unbounded("COMMIT").await?;
        self.reached(last);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use wal::Timestamp;

    use super::*;
    use crate::apply::plan::schedule::Kind;

    fn item(epoch: u32, lsn: u64) -> Item<()> {
        let timestamp = Timestamp::from_bits(lsn * 256).unwrap();
        let mark =
            Mark { lsn: Lsn::new(lsn).unwrap(), timestamp, epoch: Epoch::new(epoch).unwrap() };
        Item { mark, kind: Kind::Share, bytes: 1, work: () }
    }

    /// I4: a record of another epoch with the same LSN is a different record.
    #[test]
    fn only_the_very_same_records_are_committed() {
        let marks = [item(1, 5).mark, item(1, 6).mark];
        let batch = |of: &[(u32, u64)]| {
            Step::Batch(of.iter().map(|&(epoch, lsn)| item(epoch, lsn)).collect())
        };
        for (step, same) in [
            (batch(&[(1, 5), (1, 6)]), true),
            (batch(&[(1, 5), (1, 6), (2, 7)]), true),
            (batch(&[(1, 5)]), false),
            (batch(&[(2, 5), (2, 6)]), false),
            (batch(&[(1, 5), (2, 6)]), false),
            (batch(&[(1, 6), (1, 7)]), false),
            (Step::Barrier(item(1, 5)), false),
            (Step::Advance(item(1, 6).mark), false),
            (Step::Abandon, false),
        ] {
            assert_eq!(begins_with(&step, &marks), same, "{step:?}");
        }
        for (visible, epoch, same) in [(6, 1, true), (9, 1, true), (5, 1, false), (6, 2, false)] {
            let committed = is_committed(&marks[1], Lsn::new(visible), |_| Epoch::new(epoch));
            assert_eq!(committed, same, "epoch {epoch} is visible up to {visible}");
        }
    }
}
