//! The single writer of a log folder.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::beginning::Beginning;
use crate::disk::{Disk, File, Lock};
use crate::folder::{self, Flushed, FlushedFile, Identity};
use crate::format::frame::first_chain;
use crate::format::link::{Link, Takes};
use crate::format::version::FIRST_VERSION;
use crate::read::recover::{self, Checker, Scan};
use crate::read::view::{Shared, View};
use crate::segment::{Before, Segment, SegmentHeader};
use crate::{
    ClusterId, Epoch, Error, Frame, FrameHeader, Incarnation, LogPoint, LogReader, Lsn,
    SourceContext, Timestamp,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOptions {
    /// Size at which a segment is sealed and the next begun, and what is preallocated for one. A
    /// frame that is larger gets a segment of its own size. Default: 64 MiB.
    pub segment_bytes: u64,
}

impl Default for LogOptions {
    fn default() -> LogOptions {
        LogOptions { segment_bytes: 64 << 20 }
    }
}

/// Writeback starts when this many bytes are unflushed, so that the fsync that seals a segment has less to write.
const WRITEBACK_BYTES: u64 = 4 << 20;

/// The single writer of a log directory, which holds its lock.
///
/// Readers see an `append` at once, and it survives a crash of the process. Only `sync` makes it survive a
/// crash of the machine.
pub struct Log {
    pub(crate) dir: PathBuf,
    pub(crate) options: LogOptions,
    pub(crate) shared: Arc<Shared>,
    pub(crate) flushed_file: FlushedFile,
    pub(crate) live: Option<Live>,
    pub(crate) link: Link,
    pub(crate) context: Option<SourceContext>,
    pub(crate) flushed: Option<LogPoint>,
    pub(crate) poisoned: bool,
    checker: Checker,
    /// Held, never read.
    _lock: Lock,
}

/// The segment being written: always the view's newest.
pub(crate) struct Live {
    pub file: File,
    pub base: Lsn,
    pub takes: Takes,
    /// Where the next frame goes.
    pub end: u64,
    /// The bytes before this offset are flushed, or their writeback has started.
    pub begun: u64,
    /// Zeros were written up to here; see `zero_ahead`.
    pub zeroed: u64,
    /// Bytes that are allocated.
    pub capacity: u64,
    /// It has no frame yet.
    pub empty: bool,
}

impl Log {
    /// Atomically creates a log directory, and opens it. An existing directory must be empty, or the result
    /// is [`Error::Exists`].
    pub fn create(
        dir: &Path,
        cluster: ClusterId,
        incarnation: Incarnation,
        options: LogOptions,
    ) -> Result<Log, Error> {
        Log::create_on(&Disk::system(), dir, cluster, incarnation, options)
    }

    /// As [`Log::create`], on the given disk.
    pub fn create_on(
        disk: &Disk,
        dir: &Path,
        cluster: ClusterId,
        incarnation: Incarnation,
        options: LogOptions,
    ) -> Result<Log, Error> {
        folder::create(disk, dir, Identity { cluster, incarnation })?;
        Log::open_on(disk, dir, options)
    }

    pub fn disk(&self) -> &Disk {
        &self.shared.disk
    }

    /// Opens a log directory and recovers it: removes temporary files, reads every segment's header, scans
    /// the newest segment, truncates a torn tail that no fsync covered, and flushes the rest, so that
    /// `flushed() == tail()`.
    ///
    /// # Errors
    /// [`Error::NotALog`], [`Error::Locked`]; [`Error::Damaged`] names segment and offset.
    pub fn open(dir: &Path, options: LogOptions) -> Result<Log, Error> {
        Log::open_on(&Disk::system(), dir, options)
    }

    /// As [`Log::open`], on the given disk.
    pub fn open_on(disk: &Disk, dir: &Path, options: LogOptions) -> Result<Log, Error> {
        let identity = folder::identity(disk, dir)?;
        let lock = folder::lock(disk, dir)?;
        folder::remove_temporaries(disk, dir)?;
        // A process that was killed between a rename and its fsync left names that are not durable. Later
        // flushes depend on them.
        disk.sync_name(dir)?;
        disk.sync_folder(dir)?;
        let flushed = folder::flushed(disk, dir)?;
        let segments = recover::segments(disk, folder::segments(disk, dir)?, identity.cluster)?;
        recover::not_empty(dir, &segments, flushed)?;
        let beginning = Beginning::load(disk, dir, identity.cluster)?;
        Beginning::check(beginning.as_ref(), dir, segments.first())?;
        let scanned = match segments.last() {
            Some(newest) => Some(recover_newest(disk, newest, flushed)?),
            None => None,
        };
        let (scan, live) = scanned.map_or((None, None), |(scan, live)| (Some(scan), live));
        let begins = || origin(identity.cluster, beginning.as_ref());
        let (link, context) = match &scan {
            Some(scan) => (scan.link, scan.context.clone()),
            None => begins(),
        };
        let mut view = recover::view(segments, scan.as_ref());
        view.beginning = beginning.map(Arc::new);
        let mut log = Log {
            dir: dir.to_owned(),
            options,
            shared: Shared::new(disk.clone(), dir.to_owned(), identity, view),
            flushed_file: FlushedFile::open(disk, dir)?,
            live,
            link,
            context,
            flushed: None,
            poisoned: false,
            checker: Checker::default(),
            _lock: lock,
        };
        log.sync()?;
        if flushed.is_none() {
            log.know_flushed()?;
        }
        Ok(log)
    }

    /// Writes the flush mark of a directory that lacks one, such as a copy. Without it, a crash that kept a
    /// later frame but lost an earlier one would look like corruption.
    fn know_flushed(&mut self) -> Result<(), Error> {
        let last = self.link.last.map(|point| point.lsn);
        let live = self.live.as_ref().filter(|_| last.is_some());
        let flushed = live.map_or(Flushed::NOTHING, |live| Flushed {
            base: live.base,
            offset: live.end,
            last,
        });
        match self.flushed_file.set(&self.shared.disk, flushed) {
            Err(Error::Full { .. }) => Ok(()),
            set => set,
        }
    }

    pub fn cluster(&self) -> ClusterId {
        self.shared.identity.cluster
    }

    /// Identifies this creation of the directory (I16).
    pub fn incarnation(&self) -> Incarnation {
        self.shared.identity.incarnation
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Appends a frame, which is not durable until [`Log::sync`]. It takes one `write`, except at the start
    /// of a segment. A frame of a higher epoch starts a new segment.
    ///
    /// # Errors
    /// [`Error::Refused`]: the frame is not the next one (LSN, chain, epoch, timestamp). [`Error::BadFrame`]:
    /// it is invalid. [`Error::Full`]: the log is unchanged, and the same call may succeed later. Others
    /// leave the log [`Error::Poisoned`].
    pub fn append(&mut self, frame: &Frame) -> Result<(), Error> {
        self.usable()?;
        self.link.check(frame.header()).map_err(Error::Refused)?;
        let trace = self.checker.trace(frame).map_err(Error::BadFrame)?;
        let header = frame.header();
        let end = |live: &Live| live.end + header.frame_len();
        let needs = header.codec.version().max(trace.version());
        let fits = |live: &Live| {
            live.takes.epoch == header.epoch
                && needs <= live.takes.version
                && end(live) <= live.capacity
        };
        if !self.live.as_ref().is_some_and(fits) {
            self.begin_segment(header, needs)?;
        }
        self.write(frame)?;
        if trace.has_only_chunks() {
            self.shared.write().chunk_frames.add(header);
        }
        trace.apply(frame.header().first_lsn, &mut self.context);
        Ok(())
    }

    fn write(&mut self, frame: &Frame) -> Result<(), Error> {
        let live = self.live.as_mut().expect("`append` has made sure of a segment");
        if let Err(error) = live.file.write_at(frame.bytes(), live.end) {
            return Err(self.undo_write(error));
        }
        let offset = live.end;
        live.end += frame.header().frame_len();
        live.empty = false;
        if live.end - live.begun >= WRITEBACK_BYTES {
            live.file.begin_writeback(live.begun, live.end - live.begun);
            live.begun = live.end;
        }
        self.link.pass(frame.header());
        self.shared.write().grew(frame.header().first_lsn, offset, live.end, frame.last());
        Ok(())
    }

    /// Truncates a partly written frame, so that nothing follows the last whole one.
    fn undo_write(&mut self, error: Error) -> Error {
        let Some(live) = self.live.as_mut() else {
            return error;
        };
        match live.file.set_length(live.end) {
            Ok(()) if matches!(error, Error::Full { .. }) => {
                // The preallocated space is gone too, so the next frame starts a new segment.
                live.capacity = live.end;
            }
            _ => self.poisoned = true,
        }
        error
    }

    /// Seals the current segment and starts one for `frame`. Its version is at least `needs` and never
    /// decreases, so that not every change of codec ends a segment.
    fn begin_segment(&mut self, frame: &FrameHeader, needs: u16) -> Result<(), Error> {
        let (before_base, before_bytes) = self.seal()?;
        let newest = self.shared.read().segments.last().map(|newest| newest.header.version);
        let version = newest.unwrap_or(FIRST_VERSION).max(needs);
        let last = self.link.last;
        let mut header = SegmentHeader {
            version,
            cluster: self.cluster(),
            epoch: frame.epoch,
            base: self.link.next(),
            before: Before {
                chain: self.link.chain,
                epoch: last.map(|point| point.epoch),
                timestamp: self.link.timestamp,
                base: before_base,
                bytes: before_bytes,
            },
            context: self.context.clone(),
            rewritten: None,
            len: 0,
        };
        let bytes = header.encode();
        let path = self.dir.join(SegmentHeader::file_name(header.base));
        let capacity = self.options.segment_bytes.max(header.len + frame.frame_len());
        let disk = &self.shared.disk;
        let made = disk.prepare(&path, |file| {
            file.allocate(capacity)?;
            file.write_at(&bytes, 0)
        });
        let published = made.and_then(|file| disk.publish(file, &path));
        let file = published.map_err(|error| self.poison_unless_full(error))?;
        let (base, takes, end) = (header.base, header.takes(), header.len);
        let mut view = self.shared.write();
        // An empty segment has just been replaced by rename.
        view.segments.retain(|segment| segment.header.base != base);
        view.segments.push(Segment { header, path, end, sealed: false });
        view.index.clear();
        drop(view);
        self.live =
            Some(Live { file, base, takes, end, begun: end, zeroed: end, capacity, empty: true });
        Ok(())
    }

    /// Durably truncates the current segment to its final length. Returns the base and length of the segment
    /// that precedes the next one.
    pub(crate) fn seal(&mut self) -> Result<(Option<Lsn>, u64), Error> {
        let Some(live) = self.live.as_mut() else {
            let view = self.shared.read();
            let newest = view.segments.last();
            return Ok((
                newest.map(|one| one.header.base),
                newest.map_or(0, Segment::sealed_bytes),
            ));
        };
        if live.empty {
            // It will be replaced, so return the one before it.
            let view = self.shared.read();
            let before = view.segments.last().map(|newest| newest.header.before);
            return Ok((before.and_then(|one| one.base), before.map_or(0, |one| one.bytes)));
        }
        live.capacity = live.end;
        let sealed = live.file.set_length(live.end).and_then(|()| live.file.sync_all());
        let (end, base) = (live.end, live.base);
        sealed.map_err(|error| self.poison(error))?;
        self.note_flushed(base, end);
        if let Some(newest) = self.shared.write().segments.last_mut() {
            newest.sealed = true;
        }
        Ok((Some(base), end))
    }

    /// Makes all appended frames durable.
    ///
    /// # Errors
    /// [`Error::Sync`]: some of them may be lost although they can still be read. The log is
    /// [`Error::Poisoned`] from then on, and the fsync is never retried.
    pub fn sync(&mut self) -> Result<(), Error> {
        self.usable()?;
        if self.flushed == self.link.last {
            return Ok(());
        }
        let Some(live) = &mut self.live else {
            self.flushed = self.link.last;
            return Ok(());
        };
        live.zero_ahead();
        live.begun = live.end;
        let (base, end) = (live.base, live.end);
        let synced = live.file.sync_data();
        synced.map_err(|error| self.poison(error))?;
        self.note_flushed(base, end);
        Ok(())
    }

    /// The log is flushed to its tail, which is at `offset` of segment `base`.
    pub(crate) fn note_flushed(&mut self, base: Lsn, offset: u64) {
        self.flushed = self.link.last;
        let last = self.link.last.map(|point| point.lsn);
        // The mark is only a lower bound, so a failure to raise it is harmless.
        let _ = self.flushed_file.note(Flushed { base, offset, last });
    }

    pub(crate) fn usable(&self) -> Result<(), Error> {
        if self.poisoned { Err(Error::Poisoned(self.dir.clone())) } else { Ok(()) }
    }

    pub(crate) fn poison(&mut self, error: Error) -> Error {
        self.poisoned = true;
        error
    }

    /// A failed fsync always poisons the log.
    pub(crate) fn poison_if_sync(&mut self, error: Error) -> Error {
        if matches!(error, Error::Sync { .. }) { self.poison(error) } else { error }
    }

    pub(crate) fn poison_unless_full(&mut self, error: Error) -> Error {
        if matches!(error, Error::Full { .. }) { error } else { self.poison(error) }
    }

    /// The last record written; `None` in an empty log.
    pub fn tail(&self) -> Option<LogPoint> {
        self.link.last
    }

    /// The running checksum that the next frame must carry as `prev_chain`.
    pub fn chain(&self) -> u32 {
        self.link.chain
    }

    /// Timestamp of the last record written.
    pub fn last_timestamp(&self) -> Option<Timestamp> {
        self.link.timestamp
    }

    /// The last record that survives a crash of the machine.
    pub fn flushed(&self) -> Option<LogPoint> {
        self.flushed
    }

    /// The last record of each epoch, ascending.
    pub fn epochs(&self) -> Vec<LogPoint> {
        self.shared.read().epochs()
    }

    /// Epoch of the record `lsn`; `None` where it is not in the log.
    pub fn epoch_at(&self, lsn: Lsn) -> Result<Option<Epoch>, Error> {
        Ok(self.shared.read().epoch_at(lsn))
    }

    /// Is `lsn` the last record of a frame in the log?
    pub fn boundary(&self, lsn: Lsn) -> Result<bool, Error> {
        self.reader().boundary(lsn)
    }

    /// The source's state at the tail; `None` while no EpochStart is in the log.
    pub fn context(&self) -> Option<SourceContext> {
        self.context.clone()
    }

    /// Any number of threads may read concurrently with the writer.
    pub fn reader(&self) -> LogReader {
        LogReader::of(Arc::clone(&self.shared))
    }
}

/// The link and the source's state before the first frame that this log has.
pub(crate) fn origin(
    cluster: ClusterId,
    beginning: Option<&Beginning>,
) -> (Link, Option<SourceContext>) {
    match beginning {
        Some(beginning) => (beginning.link(), Some(beginning.context().clone())),
        None => (empty_link(cluster), None),
    }
}

/// The link before record 1.
pub(crate) fn empty_link(cluster: ClusterId) -> Link {
    Link { last: None, chain: first_chain(cluster), timestamp: None }
}

/// Scans the newest segment, truncates a torn tail, and opens it for writing. A rewritten segment stays
/// sealed. It is the newest only if an adoption has removed the later ones.
fn recover_newest(
    disk: &Disk,
    newest: &Segment,
    flushed: Option<Flushed>,
) -> Result<(Scan, Option<Live>), Error> {
    let scan = recover::scan(disk, newest, None)?;
    let torn = recover::judge(disk, newest, &scan, flushed)?;
    if newest.sealed {
        recover::read_to_end(newest, &scan)?;
        return Ok((scan, None));
    }
    let file = disk.open_writable(&newest.path)?;
    let mut capacity = newest.end;
    if torn {
        file.set_length(scan.end)?;
        // Preallocate again where the torn bytes were. If the disk is full, the next frame starts a segment.
        capacity = match file.allocate(newest.end) {
            Ok(()) => newest.end,
            Err(Error::Full { .. }) => scan.end,
            Err(error) => return Err(error),
        };
        file.sync_all()?;
    }
    let live = Live {
        file,
        base: newest.header.base,
        takes: newest.header.takes(),
        end: scan.end,
        begun: scan.end,
        zeroed: scan.end,
        capacity,
        empty: scan.frames.is_empty(),
    };
    Ok((scan, Some(live)))
}

/// Drops the segments from index `from` on, for a truncation.
pub(crate) fn drop_segments(view: &mut View, from: usize) {
    view.segments.truncate(from);
    view.index.clear();
}
