//! Gets an index from the cache, from the file beside the segment, or by reading the segment.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{SegmentIndex, Summary, bytes};
use crate::read::view::Shared;
use crate::segment::{Before, SegmentHeader};
use crate::{Disk, Error, LogReader, Lsn};

const EXTENSION: &str = "idx";

/// The cache's size in bytes. With usual frames it covers about 20 GiB of log.
const CACHE_BYTES: usize = 32 << 20;

/// The indexes that all readers of a log share.
#[derive(Debug, Default)]
pub(crate) struct Indexes {
    known: Mutex<Known>,
    /// The newest segment's index. Locked while new frames are added, so lookups wait for one another.
    growing: Mutex<Option<Growing>>,
}

#[derive(Debug)]
struct Growing {
    generation: u64,
    index: Arc<SegmentIndex>,
}

#[derive(Debug, Default)]
struct Known {
    /// The view's generation that the entries are valid for. A new generation clears them.
    generation: u64,
    /// One for each sealed segment whose index has been loaded.
    summaries: BTreeMap<Lsn, Arc<Summary>>,
    /// Newest last.
    kept: VecDeque<(Lsn, Arc<SegmentIndex>)>,
    weight: usize,
    /// Segments whose index file is valid.
    written: BTreeSet<Lsn>,
    /// Corrupt segments, which have no index until they are rewritten.
    damaged: BTreeSet<Lsn>,
}

/// A sealed segment, with the fields of its successor's header that describe it.
struct Sealed {
    generation: u64,
    header: SegmentHeader,
    path: PathBuf,
    end: u64,
    next: Lsn,
    after: Before,
}

/// Deletes the index of the segment at `path`, which is about to be replaced or deleted.
pub(crate) fn forget(disk: &Disk, path: &Path) {
    // A leftover index is ignored, because it does not match the new segment.
    let _ = disk.remove(&path.with_extension(EXTENSION));
}

/// The offset and first record of the run with `lsn` in the sealed segment `base`. `None` if that would need
/// a scan of the segment.
pub(crate) fn run_of(shared: &Arc<Shared>, base: Lsn, lsn: Lsn) -> Option<(u64, Lsn)> {
    let sealed = sealed(shared, base)?;
    let known = shared.indexes.known(sealed.generation).index(base);
    let index = known.or_else(|| shared.indexes.load(shared, &sealed))?;
    index.run_of(lsn)
}

fn sealed(shared: &Shared, base: Lsn) -> Option<Sealed> {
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

impl Sealed {
    /// Whether `index` belongs to this segment.
    fn is_of(&self, index: &SegmentIndex) -> bool {
        let SegmentIndex { epoch, base, last, end, chains, .. } = index;
        (*base, *epoch, *end) == (self.header.base, self.header.epoch, self.end)
            && *last == self.next.previous()
            && *chains == (self.header.before.chain, self.after.chain)
            && self.header.rewritten.map_or(self.end, |rewritten| rewritten.sealed)
                == self.after.bytes
    }
}

impl Indexes {
    fn known(&self, generation: u64) -> MutexGuard<'_, Known> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.generation != generation {
            *known = Known { generation, ..Known::default() };
        }
        known
    }

    /// Loads the index file, if it is valid and belongs to this segment.
    fn load(&self, shared: &Shared, sealed: &Sealed) -> Option<Arc<SegmentIndex>> {
        let path = sealed.path.with_extension(EXTENSION);
        let (_, length) = shared.disk.stat(&path).ok()??;
        if length > bytes::MAX_BYTES {
            return None;
        }
        let stored = shared.disk.read(&path).ok()??;
        let index = SegmentIndex::decode(&stored, shared.identity.cluster).ok()?;
        let index = Arc::new(index);
        sealed.is_of(&index).then(|| {
            let mut known = self.known(sealed.generation);
            known.keep(&index);
            known.written.insert(index.base);
            drop(known);
            index
        })
    }
}

impl Known {
    fn index(&self, base: Lsn) -> Option<Arc<SegmentIndex>> {
        self.kept.iter().find(|(kept, _)| *kept == base).map(|(_, index)| Arc::clone(index))
    }

    fn keep(&mut self, index: &Arc<SegmentIndex>) {
        let base = index.base;
        self.summaries.entry(base).or_insert_with(|| Arc::new(Summary::of(index)));
        if self.index(base).is_some() {
            return;
        }
        self.kept.push_back((base, Arc::clone(index)));
        self.weight += index.weight();
        while self.weight > CACHE_BYTES && self.kept.len() > 1 {
            let Some((_, gone)) = self.kept.pop_front() else { break };
            self.weight = self.weight.saturating_sub(gone.weight());
        }
    }

    /// Drops the entries of segments before `first`.
    fn forget_before(&mut self, first: Lsn) {
        self.summaries.retain(|base, _| *base >= first);
        self.written.retain(|base| *base >= first);
        self.damaged.retain(|base| *base >= first);
        let gone = |(base, _): &(Lsn, Arc<SegmentIndex>)| *base < first;
        self.weight -=
            self.kept.iter().filter(|one| gone(one)).map(|one| one.1.weight()).sum::<usize>();
        self.kept.retain(|one| !gone(one));
    }
}

impl LogReader {
    /// The index of segment `base`. `None` if the segment was truncated or deleted meanwhile.
    pub(crate) fn index_of(&self, base: Lsn) -> Result<Option<Arc<SegmentIndex>>, Error> {
        let shared = self.shared();
        let Some(sealed) = sealed(shared, base) else {
            return self.growing(base);
        };
        if let Some(index) = shared.indexes.known(sealed.generation).index(base) {
            return Ok(Some(index));
        }
        match shared.indexes.load(shared, &sealed) {
            Some(index) => Ok(Some(index)),
            None => self.read_through(&sealed),
        }
    }

    /// The summary of segment `base`. `None` if the segment was truncated or deleted meanwhile.
    pub(crate) fn summary_of(&self, base: Lsn) -> Result<Option<Arc<Summary>>, Error> {
        let generation = self.view(|view| view.generation);
        if let Some(known) = self.shared().indexes.known(generation).summaries.get(&base) {
            return Ok(Some(Arc::clone(known)));
        }
        Ok(self.index_of(base)?.map(|index| Arc::new(Summary::of(&index))))
    }

    /// Makes the index of a sealed segment from its frames.
    fn read_through(&self, sealed: &Sealed) -> Result<Option<Arc<SegmentIndex>>, Error> {
        let mut index = match self.grown(sealed) {
            Some(index) => index,
            None => Arc::new(SegmentIndex::begin(&sealed.header)),
        };
        if !self.catch_up(&mut index, sealed.next.previous())? || !sealed.is_of(&index) {
            return Ok(None);
        }
        self.shared().indexes.known(sealed.generation).keep(&index);
        Ok(Some(index))
    }

    /// The partial index that was built while the segment was the newest.
    fn grown(&self, sealed: &Sealed) -> Option<Arc<SegmentIndex>> {
        let growing = &self.shared().indexes.growing;
        let growing = growing.lock().unwrap_or_else(PoisonError::into_inner);
        let same = |one: &&Growing| {
            one.generation == sealed.generation && one.index.base == sealed.header.base
        };
        growing.as_ref().filter(same).map(|one| Arc::clone(&one.index))
    }

    /// The newest segment's index, extended to the last written frame.
    fn growing(&self, base: Lsn) -> Result<Option<Arc<SegmentIndex>>, Error> {
        let mut growing =
            self.shared().indexes.growing.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.view(|view| {
            let newest = view.segments.last().filter(|newest| newest.header.base == base)?;
            Some((view.generation, view.written?, newest.header.clone()))
        });
        let Some((generation, written, header)) = now else { return Ok(None) };
        let kept =
            growing.take().filter(|one| one.generation == generation && one.index.base == base);
        let mut index = match kept {
            Some(kept) => kept.index,
            None => Arc::new(SegmentIndex::begin(&header)),
        };
        if !self.catch_up(&mut index, Some(written.lsn))? {
            return Ok(None);
        }
        *growing = Some(Growing { generation, index: Arc::clone(&index) });
        Ok(Some(index))
    }

    /// Extends `index` to record `last`. `false` if the segment was truncated or deleted meanwhile.
    fn catch_up(&self, index: &mut Arc<SegmentIndex>, last: Option<Lsn>) -> Result<bool, Error> {
        let (Some(last), next) = (last, Lsn::after(index.last)) else { return Ok(true) };
        let mut cursor = match self.cursor(next) {
            Ok(cursor) => cursor,
            Err(error) => return false_if_removed(error),
        };
        while index.last < Some(last) {
            let frame = match cursor.next_frame(last) {
                Ok(Some(frame)) => frame,
                Ok(None) => return Ok(false),
                Err(error) => return false_if_removed(error),
            };
            let at = cursor.file_and_offset().map(|(path, _)| path.to_owned()).unwrap_or_default();
            let growing = Arc::make_mut(index);
            let offset = growing.end;
            growing.add(&frame).map_err(|error| match error {
                Error::BadFrame(fault) => Error::damaged(&at, offset, fault),
                other => other,
            })?;
        }
        Ok(true)
    }

    /// Writes up to `most` missing or invalid indexes of sealed segments, and returns how many it wrote. Call
    /// it in the writer's process, but not on its thread. An index is not fsynced: losing it costs one scan
    /// of its segment.
    ///
    /// # Errors
    /// A corrupt segment is reported once, and then skipped until it has been rewritten.
    pub fn index_sealed(&self, most: usize) -> Result<usize, Error> {
        let (generation, bases) = self.bases();
        let indexes = &self.shared().indexes;
        let mut made = 0;
        if let Some(first) = bases.first() {
            indexes.known(generation).forget_before(*first);
        }
        for base in bases {
            let Some(sealed) = sealed(self.shared(), base) else { break };
            let known = || {
                let known = indexes.known(sealed.generation);
                known.written.contains(&base) || known.damaged.contains(&base)
            };
            if known() || indexes.load(self.shared(), &sealed).is_some() {
                continue;
            }
            if made == most {
                break;
            }
            let index = self.index_of(base).inspect_err(|error| {
                if matches!(error, Error::Damaged { .. }) {
                    indexes.known(sealed.generation).damaged.insert(base);
                }
            })?;
            if let Some(index) = index {
                let stored = index.encode(self.cluster());
                if stored.len() as u64 <= bytes::MAX_BYTES {
                    self.shared().disk.put(&sealed.path.with_extension(EXTENSION), &stored)?;
                }
                indexes.known(sealed.generation).written.insert(base);
                made += 1;
            }
        }
        Ok(made)
    }

    /// Whether the sealed segment `base` has a valid index file. The file is read only once.
    pub(crate) fn is_indexed(&self, base: Lsn) -> bool {
        let shared = self.shared();
        sealed(shared, base).is_some_and(|sealed| {
            let known = shared.indexes.known(sealed.generation).written.contains(&base);
            known || shared.indexes.load(shared, &sealed).is_some()
        })
    }

    /// The view's generation, and the first LSN of each segment, oldest first.
    pub(crate) fn bases(&self) -> (u64, Vec<Lsn>) {
        self.view(|view| {
            let bases = view.segments.iter().map(|segment| segment.header.base).collect();
            (view.generation, bases)
        })
    }
}

/// A concurrent truncation or deletion is not an error.
fn false_if_removed(error: Error) -> Result<bool, Error> {
    match error {
        Error::Cut(_) | Error::Gone { .. } => Ok(false),
        error => Err(error),
    }
}
