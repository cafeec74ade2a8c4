//! The state that the writer shares with readers: the segments, how far they are written, and past truncations.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;

use crate::beginning::Beginning;
use crate::disk::Disk;
use crate::folder::Identity;
use crate::index::{Indexes, Sealed, SegmentIndex};
use crate::read::chunk_frames::ChunkFrames;
use crate::segment::Segment;
use crate::{Epoch, LogPoint, Lsn};

/// The log as of now.
#[derive(Debug, Default)]
pub(crate) struct View {
    /// Oldest first.
    pub segments: Vec<Segment>,
    /// The last record that is written.
    pub written: Option<LogPoint>,
    /// Grows with every truncation, and with every file that is replaced.
    pub generation: u64,
    /// Past truncations, as (generation after it, last record kept). Both ascend: a truncation supersedes
    /// earlier ones that kept more.
    cuts: Vec<(u64, Option<Lsn>)>,
    /// The state before the first segment, unless that starts with record 1.
    pub beginning: Option<Arc<Beginning>>,
    /// Some frame starts of the newest segment, one every [`INDEX_BYTES`].
    pub index: Vec<(Lsn, u64)>,
    pub chunk_frames: ChunkFrames,
}

/// The distance between entries of the index. Reading that much takes at most a millisecond.
const INDEX_BYTES: u64 = 64 << 10;

/// The state that the writer and all readers share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub disk: Disk,
    pub dir: PathBuf,
    pub identity: Identity,
    view: RwLock<View>,
    format: Mutex<Option<FormatKnown>>,
    /// Built by lookups, not by the writer.
    pub indexes: Indexes,
    /// Held while existing segment files are replaced or deleted, from reading the view until changing it.
    files: Mutex<()>,
}

/// The format description in effect at record `through` of the segment `base`, and the record that carries it.
#[derive(Debug, Clone)]
pub(crate) struct FormatKnown {
    pub generation: u64,
    pub base: Lsn,
    pub through: Lsn,
    pub found: Option<(Lsn, Bytes)>,
}

impl Shared {
    pub fn new(disk: Disk, dir: PathBuf, identity: Identity, view: View) -> Arc<Shared> {
        let (indexes, files, format) = (Indexes::default(), Mutex::new(()), Mutex::new(None));
        let view = RwLock::new(view);
        Arc::new(Shared { disk, dir, identity, view, format, indexes, files })
    }

    /// Held for a few comparisons or a push, never across I/O.
    pub fn read(&self) -> RwLockReadGuard<'_, View> {
        self.view.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// What the last search for a format description found.
    pub fn known_format(&self) -> MutexGuard<'_, Option<FormatKnown>> {
        self.format.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// See [`Shared::files`]. It guards no data: a panic elsewhere leaves nothing half changed in it.
    pub fn lock_files(&self) -> MutexGuard<'_, ()> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, View> {
        self.view.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl View {
    pub fn first_lsn(&self) -> Option<Lsn> {
        let first = self.segments.first()?.header.base;
        self.written.filter(|written| written.lsn >= first).map(|_| first)
    }

    /// Index of the segment that holds `lsn`, or would.
    pub fn segment_of(&self, lsn: Lsn) -> Option<usize> {
        self.segments.partition_point(|segment| segment.header.base <= lsn).checked_sub(1)
    }

    /// Epoch of a record that is there.
    pub fn epoch_at(&self, lsn: Lsn) -> Option<Epoch> {
        self.written.filter(|written| lsn <= written.lsn)?;
        self.segments.get(self.segment_of(lsn)?).map(|segment| segment.header.epoch)
    }

    /// The last record of each epoch, ascending; also of those whose records were removed.
    pub fn epochs(&self) -> Vec<LogPoint> {
        let first = self.segments.first().map(|segment| segment.header.base);
        let before = |point: &&LogPoint| first.is_none_or(|first| point.lsn < first);
        let gone = self.beginning.iter().flat_map(|beginning| beginning.epochs());
        let mut points: Vec<LogPoint> = gone.filter(before).copied().collect();
        let Some(written) = self.written else {
            return points;
        };
        for (index, segment) in self.segments.iter().enumerate() {
            let last = match self.segments.get(index + 1) {
                Some(next) => next.header.base.previous(),
                None => Some(written.lsn),
            };
            let Some(lsn) = last.filter(|&last| last >= segment.header.base) else {
                continue;
            };
            match points.last_mut() {
                Some(point) if point.epoch == segment.header.epoch => point.lsn = lsn,
                _ => points.push(LogPoint { epoch: segment.header.epoch, lsn }),
            }
        }
        points
    }

    /// A frame from `offset` on was written to the newest segment, which now ends at `end`.
    pub fn grew(&mut self, first: Lsn, offset: u64, end: u64, written: LogPoint) {
        let due = self.index.last().is_none_or(|&(_, last)| offset - last >= INDEX_BYTES);
        if due {
            self.index.push((first, offset));
        }
        if let Some(newest) = self.segments.last_mut() {
            newest.end = end;
        }
        self.written = Some(written);
    }

    /// Drops the segments that end at or before `beginning`, except the newest.
    pub fn begin_at(&mut self, beginning: Beginning) {
        let count = self.segment_of(beginning.last().lsn.next()).unwrap_or(0);
        self.segments.drain(..count);
        self.beginning = Some(Arc::new(beginning));
    }

    /// Records a truncation after `keep`.
    pub fn cut(&mut self, keep: Option<LogPoint>) {
        let kept = keep.map(|point| point.lsn);
        self.generation += 1;
        self.cuts.retain(|&(_, before)| before < kept);
        self.cuts.push((self.generation, kept));
        self.written = keep;
        self.chunk_frames = ChunkFrames::default();
        self.index.retain(|&(first, _)| Some(first) <= kept);
    }

    /// Whether a truncation since `generation` has removed the record before `next`.
    pub fn was_cut(&self, generation: u64, next: Lsn) -> bool {
        let since = self.cuts.partition_point(|&(cut, _)| cut <= generation);
        // The entries ascend, so the first one since then kept the least.
        self.cuts.get(since).is_some_and(|&(_, kept)| next.previous() > kept)
    }

    /// Where to start looking for `lsn` in the newest segment.
    pub fn hint(&self, lsn: Lsn) -> Option<(u64, Lsn)> {
        let after = self.index.partition_point(|&(first, _)| first <= lsn);
        self.index.get(after.checked_sub(1)?).map(|&(first, offset)| (offset, first))
    }
}

/// The offset and first record of the run with `lsn` in the sealed segment `base`. `None` if that would need
/// a scan of the segment.
pub(super) fn run_of(shared: &Arc<Shared>, base: Lsn, lsn: Lsn) -> Option<(u64, Lsn)> {
    let sealed = sealed(shared, base)?;
    let known = shared.indexes.known(sealed.generation).index(base);
    let index = known.or_else(|| load_index(shared, &sealed))?;
    index.run_of(lsn)
}

pub(super) fn sealed(shared: &Shared, base: Lsn) -> Option<Sealed> {
    let view = shared.read();
    let at = view.segment_of(base)?;
    let next = view.segments.get(at + 1)?;
    let segment = view.segments.get(at).filter(|segment| segment.header.base == base)?;
    Some(Sealed {
        generation: view.generation,
        header: segment.header.clone(),
        path: segment.path.clone(),
        end: segment.end,
        next: next.header.base,
        after: next.header.before,
    })
}

/// Loads the index file of `sealed`, if it is valid and belongs to that segment.
pub(super) fn load_index(shared: &Shared, sealed: &Sealed) -> Option<Arc<SegmentIndex>> {
    shared.indexes.load(&shared.disk, shared.identity.cluster, sealed)
}
