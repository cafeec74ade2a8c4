//! Reads the rows of a snapshot, and proves from the log that they are the snapshot's.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use plimsoll_mysql::server::Session;
use plimsoll_mysql_backend::snapshot::held::Held;
use plimsoll_mysql_backend::snapshot::{
    Batch, Error, Later, Scan, Snapshot, Storage, Table, receiver_gone,
};
use plimsoll_replication::report::MemberRole;
use tokio::sync::mpsc;
use tokio::time::Instant;
use wal::{LogReader, Lsn};

use super::position;
use super::unlogged::Unlogged;
use crate::engine::mysql::verify::VerifyParts;

/// Between two checks of the log, so that a copy that DDL has invalidated does not go on.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Reads the log on a thread that may block.
pub(super) async fn in_log<T: Send + 'static>(
    parts: &VerifyParts,
    read: impl FnOnce(&LogReader) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let log = parts.log.reader().clone();
    let done = tokio::task::spawn_blocking(move || read(&log)).await;
    done.map_err(|error| Error::Failed(format!("reading the log has failed: {error}")))?
}

/// An open snapshot whose rows have not been read.
pub(crate) struct Copy {
    parts: VerifyParts,
    role: MemberRole,
    snapshot: Snapshot,
    /// The records up to here change none of the tables that are not proven yet.
    checked: Lsn,
    /// Rows that were read when the snapshot was opened.
    held: Vec<Held>,
}

impl Copy {
    pub(super) fn new(
        parts: VerifyParts,
        role: MemberRole,
        snapshot: Snapshot,
        lsn: Lsn,
        held: Vec<Held>,
    ) -> Copy {
        Copy { parts, role, snapshot, checked: lsn, held }
    }

    /// A session at the same server, outside the snapshot.
    pub fn outside(&mut self) -> &mut Session {
        self.snapshot.outside()
    }

    /// Sends all rows of `tables`, reading `interleave` of them in turns. [`Batch::table`] is an index into `tables`.
    /// The rows are known to be the snapshot's only when this has returned `Ok`.
    ///
    /// # Errors
    /// [`Error::Changed`] names the table; the server's.
    pub async fn run(
        mut self,
        tables: &[Table],
        interleave: usize,
        batch_bytes: usize,
        to: mpsc::Sender<Batch>,
    ) -> Result<(), Error> {
        let unversioned = |at: &usize| tables[*at].storage == Storage::NonTransactional;
        // A table can be changed freely once it is copied. So the quick and the vulnerable ones go first.
        let mut unproven = self.send_held(tables, &to).await?;
        let mut order: Vec<usize> = unproven.iter().copied().collect();
        order.sort_by_key(|at| (!unversioned(at), tables[*at].bytes));
        let mut waiting = order.into_iter().map(|at| Scan::new(&tables[at], at, batch_bytes));
        let (mut turns, mut complete) = (VecDeque::new(), Vec::new());
        let mut last_check = Instant::now();
        // A replica's server has only changes that are in the log.
        let exposed =
            unproven.iter().copied().find(unversioned).filter(|_| self.role == MemberRole::Source);
        let mut unlogged = Unlogged::new(exposed.map(|at| &tables[at]));
        loop {
            turns.extend(waiting.by_ref().take(interleave.max(1).saturating_sub(turns.len())));
            let Some(mut scan) = turns.pop_front() else { return self.outlast(unlogged).await };
            match Box::pin(self.snapshot.read(&mut scan, &to)).await? {
                true => complete.push(scan.number()),
                false if unversioned(&scan.number()) => turns.push_front(scan),
                false => turns.push_back(scan),
            }
            // A table without a key is read in one step, which may be long.
            turns.extend(waiting.by_ref().take(interleave.max(1).saturating_sub(turns.len())));
            let long_step = turns.front().is_some_and(|next| tables[next.number()].key.is_empty());
            let urgent = long_step && !complete.is_empty()
                || complete.len() == unproven.len()
                || complete.iter().any(unversioned);
            if urgent || last_check.elapsed() >= CHECK_EVERY {
                let left = unproven.iter().any(|at| unversioned(at) && !complete.contains(at));
                let watched = if left { None } else { unlogged.look(&mut self.snapshot).await? };
                if !complete.is_empty() || watched.is_some() {
                    position::catch_up(&self.parts, self.role).await?;
                }
                let later =
                    self.later(watched.is_some() || unproven.iter().any(unversioned)).await?;
                unproven.iter().try_for_each(|at| later.check_table(&tables[*at]))?;
                watched.map_or(Ok(()), |table| later.check_statements(table))?;
                for at in complete.drain(..) {
                    unproven.remove(&at);
                }
                last_check = Instant::now();
            }
        }
    }

    /// Returns the tables that are left to read.
    async fn send_held(
        &mut self,
        tables: &[Table],
        to: &mpsc::Sender<Batch>,
    ) -> Result<BTreeSet<usize>, Error> {
        let mut left: BTreeSet<usize> = (0..tables.len()).collect();
        for held in std::mem::take(&mut self.held) {
            let Some(table) = tables.iter().position(|table| held.is_of(table)) else { continue };
            left.remove(&table);
            for batch in held.batches {
                to.send(Batch { table, ..batch }).await.map_err(|_| receiver_gone())?;
            }
        }
        Ok(left)
    }

    /// After the last row, waits for the transactions that may still log a write that the copy has.
    async fn outlast(&mut self, mut unlogged: Unlogged<'_>) -> Result<(), Error> {
        let since = Instant::now();
        while unlogged.wait(self.snapshot.outside(), since).await?
            && let Some(table) = unlogged.look(&mut self.snapshot).await?
        {
            position::catch_up(&self.parts, self.role).await?;
            self.later(true).await?.check_statements(table)?;
        }
        Ok(())
    }

    /// The records since the last check. Those that are not committed may be replaced, and are read again.
    async fn later(&mut self, writes: bool) -> Result<Later, Error> {
        let (after, committed) = (self.checked, *self.parts.log.visible().borrow());
        self.checked = committed.map_or(after, |committed| committed.max(after));
        in_log(&self.parts, move |log| Later::read(log, after, writes)).await
    }
}
