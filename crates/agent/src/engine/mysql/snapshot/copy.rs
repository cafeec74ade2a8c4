//! Reads the rows of a snapshot, and proves from the log that they are the snapshot's.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use plimsoll_mysql::server::Session;
use plimsoll_mysql_backend::seed::message::{Cursor, Note, Range, Selection};
use plimsoll_mysql_backend::snapshot::held::Held;
use plimsoll_mysql_backend::snapshot::{
    Batch, Digest, Error, Later, Scan, Snapshot, Storage, Table, receiver_gone,
};
use plimsoll_mysql_backend::snapshot_position::read_log;
use plimsoll_mysql_backend::verify;
use plimsoll_node::explain::Coded;
use plimsoll_replication::report::MemberRole;
use tokio::sync::mpsc;
use tokio::time::Instant;
use wal::{LogReader, Lsn};

use super::SnapshotParts;
use super::position;
use super::unlogged::Unlogged;

/// Between two checks of the log, so that a copy that DDL has invalidated does not go on.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Reads the log on a thread that may block.
pub(crate) async fn in_log<T: Send + 'static>(
    parts: &SnapshotParts,
    read: impl FnOnce(&LogReader) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    read_log(parts.log.reader(), read).await
}

/// All rows of all `tables`.
pub(super) fn everything(tables: &[Table]) -> Selection {
    (0..tables.len()).map(|at| (at, vec![verify::Range::default()])).collect()
}

/// An open snapshot whose rows have not been read.
pub(crate) struct Copy {
    parts: SnapshotParts,
    role: MemberRole,
    snapshot: Snapshot,
    lsn: Lsn,
    /// The records up to here change none of the tables that are not proven yet.
    checked: Lsn,
    /// Rows that were read when the snapshot was opened.
    held: Vec<Held>,
    /// Takes a note for each table, if one that changes must not end the copy.
    verdicts: Option<mpsc::UnboundedSender<Note>>,
}

/// The tables of a running copy.
struct Pending<'a> {
    tables: &'a [Table],
    unproven: BTreeSet<usize>,
    /// Of those, the ones that have been read.
    complete: Vec<usize>,
}

impl Pending<'_> {
    fn is_unversioned(&self, at: &usize) -> bool {
        self.tables[*at].storage == Storage::NonTransactional
    }
}

impl Copy {
    pub(super) fn new(
        parts: SnapshotParts,
        role: MemberRole,
        snapshot: Snapshot,
        lsn: Lsn,
        held: Vec<Held>,
    ) -> Copy {
        Copy { parts, role, snapshot, lsn, checked: lsn, held, verdicts: None }
    }

    /// From now on a table that changes is skipped, and the others are confirmed as they end.
    pub fn judge_each_table(&mut self, to: mpsc::UnboundedSender<Note>) {
        self.verdicts = Some(to);
    }

    /// The DDL since the snapshot, and the last record that was looked at.
    pub async fn since_snapshot(&self) -> Result<(Later, Option<Lsn>), Error> {
        position::catch_up(&self.parts, self.role).await?;
        let after = self.checked;
        in_log(&self.parts, move |log| {
            Ok((Later::read(log, after, false)?, log.written().map(|last| last.lsn)))
        })
        .await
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
        self.send((tables, everything(tables)), interleave, batch_bytes, to).await
    }

    /// As [`Snapshot::digest`]. A later [`Copy::send`] of the table proves it.
    pub async fn digest(
        &mut self,
        table: &Table,
        range: &verify::Range,
        rows: u64,
    ) -> Result<Option<Digest>, Error> {
        Box::pin(self.snapshot.digest(table, range, rows)).await
    }

    /// Reads the table to its end, and discards the rows. A change since the snapshot is no error.
    pub async fn check_readable(&mut self, table: &Table, batch_bytes: usize) -> Result<(), Error> {
        let (to, mut batches) = mpsc::channel(1);
        let reading = Box::pin(async move {
            let mut scan = Scan::new(table, 0, batch_bytes);
            while !self.snapshot.read(&mut scan, &to).await? {
                // As in `send`: it has given way to a lock.
                if table.key.is_empty() && table.storage != Storage::NonTransactional {
                    tokio::time::sleep(CHECK_EVERY).await;
                }
            }
            Ok(())
        });
        match tokio::join!(reading, async { while batches.recv().await.is_some() {} }).0 {
            Err(Error::Changed(_)) => Ok(()),
            read => read,
        }
    }

    /// As [`Copy::run`], for some rows. The first call must select all non-transactional tables.
    pub async fn send(
        &mut self,
        (tables, mut selection): (&[Table], Selection),
        interleave: usize,
        batch_bytes: usize,
        to: mpsc::Sender<Batch>,
    ) -> Result<(), Error> {
        self.checked = self.lsn;
        let mut unproven = self.send_held(tables, &to).await?;
        unproven.retain(|at| selection.contains_key(at));
        // A table can be changed freely once it is copied. So the quick and the vulnerable ones go first.
        let mut order: Vec<usize> = unproven.iter().copied().collect();
        let mut pending = Pending { tables, unproven, complete: Vec::new() };
        order.sort_by_key(|at| (!pending.is_unversioned(at), tables[*at].bytes));
        // A replica's server has only changes that are in the log.
        let exposed =
            order.iter().filter(|at| pending.is_unversioned(at) && self.role == MemberRole::Source);
        let mut unlogged = Unlogged::new(exposed.map(|at| &tables[*at]));
        let mut waiting = order.into_iter().map(|at| {
            Scan::new(&tables[at], at, batch_bytes)
                .within(selection.remove(&at).unwrap_or_default())
        });
        let (mut turns, mut last_check) = (VecDeque::new(), Instant::now());
        loop {
            turns.extend(waiting.by_ref().take(interleave.max(1).saturating_sub(turns.len())));
            let Some(mut scan) = turns.pop_front() else {
                let outlasted = self.outlast(unlogged).await;
                return self.skip_unversioned(&mut pending, outlasted);
            };
            let at = scan.number();
            if pending.unproven.contains(&at) {
                match Box::pin(self.snapshot.read(&mut scan, &to)).await {
                    Ok(true) => pending.complete.push(at),
                    Ok(false) if pending.is_unversioned(&at) => turns.push_front(scan),
                    Ok(false) => {
                        // It gave way to a lock. If that was for DDL, the next check finds it before the scan restarts.
                        if tables[at].key.is_empty() {
                            tokio::time::sleep(CHECK_EVERY).await;
                        }
                        turns.push_back(scan);
                    }
                    Err(error) => self.skip(&mut pending, &[at], error)?,
                }
            }
            // A table without a key is read in one step, which may be long.
            turns.extend(waiting.by_ref().take(interleave.max(1).saturating_sub(turns.len())));
            let long_step = turns.front().is_some_and(|next| tables[next.number()].key.is_empty());
            let Pending { unproven, complete, .. } = &pending;
            let urgent = !complete.is_empty() && (long_step || complete.len() == unproven.len())
                || complete.iter().any(|at| pending.is_unversioned(at));
            if urgent || last_check.elapsed() >= CHECK_EVERY {
                self.check(&mut pending, &mut unlogged).await?;
                last_check = Instant::now();
            }
        }
    }

    /// Sends the next range of `table`, and proves only that no DDL has changed it. The receiver corrects the rows of a
    /// non-transactional table from the log.
    ///
    /// # Errors
    /// [`Error::Changed`]; the server's.
    pub async fn range(
        &mut self,
        table: &Table,
        scan: &mut Scan<'_>,
        to: mpsc::Sender<Batch>,
    ) -> Result<Range, Error> {
        let is_complete = Box::pin(self.snapshot.read(scan, &to)).await?;
        let is_unversioned = table.storage == Storage::NonTransactional;
        // The scan would go on after a number of rows, which deletes have changed.
        if !is_complete && is_unversioned && table.key.is_empty() {
            return Err(Error::Changed(format!(
                "a write has interrupted the scan of table {}, which cannot be read in ranges of a primary key",
                table.quoted()
            )));
        }
        self.parts.busy_tables.forget(table);
        position::catch_up(&self.parts, self.role).await?;
        self.later(false).await?.check_definition(table)?;
        let log = self.parts.log.reader();
        let written = log.written().filter(|_| is_unversioned);
        let written_until = match written {
            Some(last) => {
                let replaced =
                    || Error::Unavailable("the log's last record was removed".to_owned());
                Some((last.lsn, log.record_at(last.lsn)?.ok_or_else(replaced)?.timestamp))
            }
            None => None,
        };
        let next = Cursor { key: table.key.clone(), after: scan.position().cloned() };
        Ok(Range { next: (!is_complete).then_some(next), written_until })
    }

    /// Proves the complete tables, and finds those that have changed.
    async fn check(
        &mut self,
        pending: &mut Pending<'_>,
        unlogged: &mut Unlogged<'_>,
    ) -> Result<(), Error> {
        let unversioned: Vec<usize> =
            pending.unproven.iter().copied().filter(|at| pending.is_unversioned(at)).collect();
        let are_read = unversioned.iter().all(|at| pending.complete.contains(at));
        let watched = if are_read { unlogged.look(self.snapshot.outside()).await? } else { None };
        if !pending.complete.is_empty() || watched.is_some() {
            position::catch_up(&self.parts, self.role).await?;
        }
        let later = self.later(watched.is_some() || !unversioned.is_empty()).await?;
        for at in pending.unproven.clone() {
            if let Err(error) = later.check_table(&pending.tables[at]) {
                unlogged.forget(&pending.tables[at]);
                self.skip(pending, &[at], error)?;
            }
        }
        self.skip_unversioned(
            pending,
            watched.map_or(Ok(()), |table| later.check_statements(table)),
        )?;
        let mut proven = std::mem::take(&mut pending.complete);
        for at in &proven {
            pending.unproven.remove(at);
        }
        // Only the end of the copy confirms these.
        proven.retain(|at| !pending.is_unversioned(at));
        self.tell(Note::Confirmed(proven));
        Ok(())
    }

    fn tell(&self, note: Note) {
        // The batches fail too if the receiver has gone.
        let _ = self.verdicts.as_ref().map(|to| to.send(note));
    }

    /// Gives up these tables, if `error` is only about them and the copy may go on.
    fn skip(&self, pending: &mut Pending<'_>, tables: &[usize], error: Error) -> Result<(), Error> {
        if self.verdicts.is_none() || !matches!(error, Error::Changed(_) | Error::Written(_)) {
            return Err(error);
        }
        for at in tables {
            pending.unproven.remove(at);
            pending.complete.retain(|one| one != at);
            self.tell(Note::Skipped(*at, Coded::new(error.code(), error.to_string())));
        }
        if let Error::Written(_) = error {
            tables.iter().for_each(|at| self.parts.busy_tables.add(&pending.tables[*at]));
        }
        Ok(())
    }

    fn skip_unversioned(
        &self,
        pending: &mut Pending<'_>,
        checked: Result<(), Error>,
    ) -> Result<(), Error> {
        checked.or_else(|error| {
            let all: Vec<usize> =
                (0..pending.tables.len()).filter(|at| pending.is_unversioned(at)).collect();
            self.skip(pending, &all, error)
        })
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
            if self.verdicts.is_some() {
                self.parts.busy_tables.forget(&tables[table]);
            }
            for batch in held.batches {
                to.send(Batch { table, ..batch }).await.map_err(|_| receiver_gone())?;
            }
        }
        Ok(left)
    }

    /// After the last row, waits for the transactions that may still log a write that the copy has.
    async fn outlast(&mut self, mut unlogged: Unlogged<'_>) -> Result<(), Error> {
        let since = Instant::now();
        while unlogged.wait(self.snapshot.outside().is_external(), since).await?
            && let Some(table) = unlogged.look(self.snapshot.outside()).await?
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

/// Reads tables one after another, and proves each range of rows before the next is read.
pub(crate) struct InOrder<'a> {
    copy: Copy,
    tables: &'a [Table],
    /// Why a table can no longer be read from this snapshot. That does not interrupt the tables before it.
    changed: BTreeMap<usize, Error>,
}

impl<'a> InOrder<'a> {
    pub fn new(copy: Copy, tables: &'a [Table]) -> InOrder<'a> {
        InOrder { copy, tables, changed: BTreeMap::new() }
    }

    /// Sends the next range, or all of a non-transactional table, and returns whether the table is complete. The scan's
    /// number is an index into the tables.
    ///
    /// # Errors
    /// As [`Copy::run`].
    pub async fn read(
        &mut self,
        scan: &mut Scan<'_>,
        to: mpsc::Sender<Batch>,
    ) -> Result<bool, Error> {
        let (number, tables) = (scan.number(), self.tables);
        self.changed.remove(&number).map_or(Ok(()), Err)?;
        let table = &tables[number];
        let is_unversioned = table.storage == Storage::NonTransactional;
        let mut complete = Box::pin(self.copy.snapshot.read(scan, &to)).await?;
        while is_unversioned && !complete {
            complete = Box::pin(self.copy.snapshot.read(scan, &to)).await?;
        }
        let is_exposed = is_unversioned && self.copy.role == MemberRole::Source;
        let (mut unlogged, since) =
            (Unlogged::new(is_exposed.then_some(table).into_iter()), Instant::now());
        loop {
            unlogged.look(self.copy.outside()).await?;
            position::catch_up(&self.copy.parts, self.copy.role).await?;
            let writes = tables[number..].iter().any(|it| it.storage == Storage::NonTransactional);
            let later = self.copy.later(writes).await?;
            later.check_table(table)?;
            for (at, table) in tables.iter().enumerate().skip(number + 1) {
                self.changed.extend(later.check_table(table).err().map(|error| (at, error)));
            }
            if !unlogged.wait(self.copy.outside().is_external(), since).await? {
                return Ok(complete);
            }
        }
    }
}
