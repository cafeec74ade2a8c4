//! The committed records that a restore reads: a log directory, or a temporary log filled from the archive.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use plimsoll_mysql::binlog::{GtidSet, GtidState};
use plimsoll_node::Error;
use plimsoll_node::explain::MysqlOnly;
use plimsoll_replication::archive::{self, Archive, Catalog};
use plimsoll_replication::log::{PromiseFile, commit_point};
use tokio::runtime::Handle;
use wal::postgres::holds_wal;
use wal::{Body, ClusterId, Disk, Incarnation, Label, Log, LogOptions, LogReader, Lsn};

use super::server::Start;
use super::target::refused;
use super::{Point, Target};
use crate::apply::position::locate::Position;
use crate::gtids::lookup::{back, executed_at};
use crate::gtids::record::MAX_DISTANCE;

/// A running agent notes its commit point several times within this.
const AGENT_NOTES: Duration = Duration::from_secs(1);
const SEGMENT: LogOptions = LogOptions { segment_bytes: 16 << 20 };

/// A log directory, and how much of it is committed.
pub struct LogDirectory {
    reader: LogReader,
    committed: Option<Lsn>,
}

impl LogDirectory {
    /// A log without a promise was fetched from the archive, which has only committed records.
    pub fn new(reader: LogReader, assume_committed: bool) -> LogDirectory {
        let written = reader.written().map(|written| written.lsn);
        let fetched = matches!(PromiseFile::new(&Disk::system(), reader.dir()).load(), Ok(None));
        let mut committed = commit_point::load(&reader);
        if assume_committed || fetched && committed.is_none() {
            committed = written;
        }
        let deadline = Instant::now() + AGENT_NOTES;
        while committed < written && Instant::now() < deadline {
            std::thread::sleep(AGENT_NOTES / 20);
            committed = committed.max(commit_point::load(&reader));
        }
        LogDirectory { reader, committed }
    }

    pub fn reader(&self) -> &LogReader {
        &self.reader
    }

    /// The last record that `target` includes.
    pub fn last_record(&self, target: &Target) -> Result<Lsn, Error> {
        let bound = target.committed_bound(&self.reader, self.committed.unwrap_or(Lsn::FIRST))?;
        let bound = bound.ok_or_else(|| {
            refused(
                "the log ends before the target; use a newer log, or an earlier time".to_owned(),
            )
        })?;
        let last = Lsn::new(bound).filter(|last| Some(*last) >= self.reader.first_lsn());
        last.ok_or_else(|| {
            refused(
                "the log begins after the target; get an older one with `plimsoll log fetch`"
                    .to_owned(),
            )
        })
    }
}

/// Where the records come from. At least one is set.
pub struct History {
    pub cluster: ClusterId,
    pub log: Option<LogDirectory>,
    pub archive: Option<Archive>,
}

/// A log that is committed up to `through`.
pub(super) struct Committed {
    pub reader: LogReader,
    pub through: Lsn,
    _temporary: Option<Temporary>,
}

/// Removed when dropped, or else by the next restore of the same server.
struct Temporary(PathBuf);

impl Temporary {
    fn create(path: &Path) -> Result<Temporary, wal::Error> {
        let _ = fs::remove_dir_all(path);
        let created = fs::DirBuilder::new().mode(0o700).create(path);
        created.map_err(|source| wal::Error::Io {
            what: "create",
            path: path.to_owned(),
            source,
        })?;
        Ok(Temporary(path.to_owned()))
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl History {
    /// The GTIDs of a replica whose checkpoint is at `applied`. Records from the archive are kept under `temporary`.
    pub fn gtids_at(
        &self,
        runtime: &Handle,
        applied: Lsn,
        temporary: &Path,
    ) -> Result<GtidState, Error> {
        let start = Start::Checkpoint { applied, needed: applied.next() };
        let target = Target { point: Point::Lsn(applied), inclusive: true };
        let folder = temporary.join(format!("plimsoll-position-{:08x}", rand::random::<u32>()));
        let (log, _) = self.load(runtime, &start, &target, &folder)?;
        let set = executed_at(&log.reader, applied)?.ok_or_else(|| {
            refused(format!(
                "the log has no GTID set for LSN {applied}: the source had GTIDs off, or its agent was \
                 of an older release. Take a new backup"
            ))
        })?;
        Ok(set.gtids)
    }

    /// What `look` finds in the directory, or else in ever more of the archive's newest records, while `needs_older`
    /// accepts its error. Each of these logs reaches to the last record. They are kept under `temporary`.
    pub fn search<T, E>(
        &self,
        (runtime, temporary): (&Handle, &Path),
        look: impl Fn(&LogReader) -> Result<T, E>,
        needs_older: impl Fn(&E) -> bool,
    ) -> Result<Result<T, E>, Error> {
        let local = self.log.as_ref().map(LogDirectory::reader);
        let mut found = local.map(&look);
        let is_open = |found: &Option<Result<T, E>>| {
            found.as_ref().is_none_or(|found| found.as_ref().is_err_and(&needs_older))
        };
        if let Some(archive) = self.archive.as_ref().filter(|_| is_open(&found)) {
            let catalog = runtime.block_on(archive.list_all())?;
            let oldest = catalog.last().map(|last| catalog.begins(last.next()));
            let begins = local.and_then(LogReader::first_lsn);
            let mut starts: Vec<Lsn> = catalog.labels().iter().map(|label| label.first).collect();
            starts.retain(|first| Some(*first) >= oldest && begins.is_none_or(|it| *first < it));
            let folder = temporary.join(format!("plimsoll-search-{:08x}", rand::random::<u32>()));
            let mut objects = 0;
            while objects < starts.len() && is_open(&found) {
                objects = starts.len().min(2 * objects + 1);
                let _temporary = Temporary::create(&folder)?;
                let incarnation = Incarnation::from_bytes(rand::random());
                let mut log = Log::create(&folder.join("log"), self.cluster, incarnation, SEGMENT)?;
                archive::fill(
                    (runtime, archive),
                    &mut log,
                    starts[starts.len() - objects],
                    begins,
                    |_| true,
                )?;
                let tail = log.tail().map(|tail| tail.lsn);
                let is_newer = |local: &&LogReader| local.written().map(|end| end.lsn) > tail;
                local.filter(is_newer).map_or(Ok(()), |local| append(&mut log, local))?;
                found = Some(look(&log.reader()));
            }
        }
        found.ok_or_else(|| refused("the archive has no records of this cluster".to_owned()))
    }

    /// The log to replay, and the backup's position in it. The archive is used only if the directory is not enough.
    pub(super) fn load(
        &self,
        runtime: &Handle,
        start: &Start,
        target: &Target,
        folder: &Path,
    ) -> Result<(Committed, Option<Position>), Error> {
        self.log.as_ref().map_or(Ok(()), |local| require_binlog(&local.reader))?;
        let local = self.log.as_ref().map(|LogDirectory { reader, committed }| {
            let through = committed.ok_or_else(|| {
                refused(format!(
                    "{} does not show which of its records are committed. Use another member's log, \
                     or pass --assume-committed",
                    reader.dir().display()
                ))
            })?;
            let position = locate(reader, through, start)?;
            Ok((Committed { reader: reader.clone(), through, _temporary: None }, position))
        });
        match (local, &self.archive) {
            (Some(Ok(found)), _) => Ok(found),
            (_, Some(archive)) => {
                let catalog = runtime.block_on(archive.list_all())?;
                let from = first_needed(runtime, archive, &catalog, start)?;
                // Back to a record with the executed GTID set.
                let from = from.map(|from| back(from, MAX_DISTANCE).max(catalog.begins(from)));
                self.fetch((runtime, archive), from, start, target, folder)
            }
            (Some(Err(error)), None) => Err(error),
            (None, None) => Err(refused("pass --log DIR or --archive URL".to_owned())),
        }
    }

    /// Fetches up to the target. What the archive lacks at its end comes from the directory.
    fn fetch(
        &self,
        archive: (&Handle, &Archive),
        from: Option<Lsn>,
        start: &Start,
        target: &Target,
        folder: &Path,
    ) -> Result<(Committed, Option<Position>), Error> {
        let temporary = Temporary::create(folder)?;
        let incarnation = Incarnation::from_bytes(rand::random());
        let mut log = Log::create(&folder.join("log"), self.cluster, incarnation, SEGMENT)?;
        let reader = log.reader();
        let mut enough = false;
        if let Some(from) = from {
            archive::fill(archive, &mut log, from, None, |last| {
                enough = matches!(target.bound(&reader), Ok(Some(_)))
                    && locate(&reader, last, start).is_ok();
                !enough && !holds_wal(&reader)
            })?;
            require_binlog(&reader)?;
        }
        let mut through = log.tail().map(|tail| tail.lsn);
        if let Some(local) = self.log.as_ref().filter(|_| !enough) {
            append(&mut log, &local.reader)?;
            through = through.max(local.committed);
        }
        let empty = || refused(format!("{} has no records of this cluster", archive.1.url()));
        let through = through.ok_or_else(empty)?;
        let position = locate(&reader, through, start)?;
        Ok((Committed { reader, through, _temporary: Some(temporary) }, position))
    }
}

fn require_binlog(log: &LogReader) -> Result<(), Error> {
    if holds_wal(log) { Err(MysqlOnly::Restore.refusal().into()) } else { Ok(()) }
}

/// Checks that the log reaches back to the server's position. `None` if the checkpoint has that position.
fn locate(reader: &LogReader, through: Lsn, start: &Start) -> Result<Option<Position>, Error> {
    match start {
        Start::Backup { backup, owner } => {
            Ok(Some(backup.find(reader, Some(through), owner.as_ref())?))
        }
        Start::Checkpoint { applied, .. } if *applied > through => Err(refused(format!(
            "the server is at LSN {applied}, but the committed log ends at LSN {through}"
        ))),
        Start::Checkpoint { needed, .. } => match reader.first_lsn().filter(|first| first > needed)
        {
            Some(first) => Err(refused(format!(
                "the server needs LSN {needed} next, but the log starts at LSN {first}. Use a newer \
                 backup, or add the archive with --archive"
            ))),
            None => Ok(None),
        },
    }
}

/// Appends the records of `local` that follow. Their running checksum proves that the history is the same.
fn append(log: &mut Log, local: &LogReader) -> Result<(), Error> {
    let (Some(first), Some(last)) = (local.first_lsn(), local.written()) else { return Ok(()) };
    let next = Lsn::after(log.tail().map(|tail| tail.lsn));
    if first > next {
        let dir = local.dir().display();
        let gap = format!("the archive ends before LSN {next}, but {dir} starts at LSN {first}");
        return Err(refused(format!("{gap}: the records between are missing")));
    }
    let mut cursor = local.cursor(next)?;
    while let Some(frame) = cursor.next_frame(last.lsn)? {
        log.append(&frame)?;
    }
    Ok(())
}

/// Where to start fetching. `None` if the archive is empty.
fn first_needed(
    runtime: &Handle,
    archive: &Archive,
    catalog: &Catalog,
    start: &Start,
) -> Result<Option<Lsn>, Error> {
    let Some(last) = catalog.last() else { return Ok(None) };
    let gtids = match start {
        Start::Checkpoint { needed, applied } => {
            // The checkpoint's own record lets the applier check that it is of this history.
            let held = catalog.holding(*applied).map(|_| *applied);
            return Ok(Some(held.map_or(*needed, |held| held.min(*needed)).min(last)));
        }
        Start::Backup { backup, .. } => backup.gtids.as_deref().and_then(|set| set.parse().ok()),
    };
    // Binlog positions have no order across servers.
    let Some(gtids) = gtids else { return Ok(Some(catalog.begins(last.next()))) };
    let labels = catalog.labels();
    let (mut low, mut high) = (0, labels.len());
    while high - low > 1 {
        let middle = low + (high - low) / 2;
        match starts_within(runtime, archive, &labels[middle], &gtids)? {
            true => low = middle,
            false => high = middle,
        }
    }
    // One object more, for XA transactions that were prepared when the backup was taken.
    Ok(Some(labels[low.saturating_sub(1)].first.max(catalog.begins(labels[low].first))))
}

/// Whether the object has a transaction, and the set contains its first one.
fn starts_within(
    runtime: &Handle,
    archive: &Archive,
    label: &Label,
    gtids: &GtidSet,
) -> Result<bool, Error> {
    for frame in runtime.block_on(archive.get(label))?.frames(label.first) {
        for record in frame?.records()? {
            if let Body::Transaction(one) | Body::ChunkEnd(one) = record.body {
                return Ok(one.gtid.is_some_and(|gtid| gtids.contains(&gtid)));
            }
        }
    }
    Ok(false)
}
