//! Where indexes are kept: the cache, and the file beside each sealed segment.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{SegmentIndex, Summary, bytes};
use crate::segment::{Before, SegmentHeader};
use crate::{ClusterId, Disk, Error, Lsn};

const EXTENSION: &str = "idx";

/// The cache's size in bytes. With usual frames it covers about 20 GiB of log.
const CACHE_BYTES: usize = 32 << 20;

/// The indexes that all readers of a log share.
#[derive(Debug, Default)]
pub(crate) struct Indexes {
    known: Mutex<Known>,
    /// The newest segment's index. Locked while new frames are added, so lookups wait for one another.
    pub growing: Mutex<Option<Growing>>,
}

#[derive(Debug)]
pub(crate) struct Growing {
    pub generation: u64,
    pub index: Arc<SegmentIndex>,
}

#[derive(Debug, Default)]
pub(crate) struct Known {
    /// The view's generation that the entries are valid for. A new generation clears them.
    generation: u64,
    /// One for each sealed segment whose index has been loaded.
    pub summaries: BTreeMap<Lsn, Arc<Summary>>,
    /// Newest last.
    kept: VecDeque<(Lsn, Arc<SegmentIndex>)>,
    weight: usize,
    /// Segments whose index file is valid.
    pub written: BTreeSet<Lsn>,
    /// Corrupt segments, which have no index until they are rewritten.
    pub damaged: BTreeSet<Lsn>,
}

/// A sealed segment, with the fields of its successor's header that describe it.
pub(crate) struct Sealed {
    pub generation: u64,
    pub header: SegmentHeader,
    pub path: PathBuf,
    pub end: u64,
    pub next: Lsn,
    pub after: Before,
}

/// Deletes the index of the segment at `path`, which is about to be replaced or deleted.
pub(crate) fn forget(disk: &Disk, path: &Path) {
    // A leftover index is ignored, because it does not match the new segment.
    let _ = disk.remove(&path.with_extension(EXTENSION));
}

impl Sealed {
    /// Writes the index file, unless it would be too large to load.
    pub fn store(
        &self,
        disk: &Disk,
        cluster: ClusterId,
        index: &SegmentIndex,
    ) -> Result<(), Error> {
        let stored = index.encode(cluster);
        if stored.len() as u64 <= bytes::MAX_BYTES {
            disk.put(&self.path.with_extension(EXTENSION), &stored)?;
        }
        Ok(())
    }

    /// Whether `index` belongs to this segment.
    pub fn is_of(&self, index: &SegmentIndex) -> bool {
        let SegmentIndex { epoch, base, last, end, chains, .. } = index;
        (*base, *epoch, *end) == (self.header.base, self.header.epoch, self.end)
            && *last == self.next.previous()
            && *chains == (self.header.before.chain, self.after.chain)
            && self.header.rewritten.map_or(self.end, |rewritten| rewritten.sealed)
                == self.after.bytes
    }
}

impl Indexes {
    pub fn known(&self, generation: u64) -> MutexGuard<'_, Known> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.generation != generation {
            *known = Known { generation, ..Known::default() };
        }
        known
    }

    /// Loads the index file, if it is valid and belongs to this segment.
    pub fn load(
        &self,
        disk: &Disk,
        cluster: ClusterId,
        sealed: &Sealed,
    ) -> Option<Arc<SegmentIndex>> {
        let path = sealed.path.with_extension(EXTENSION);
        let (_, length) = disk.stat(&path).ok()??;
        if length > bytes::MAX_BYTES {
            return None;
        }
        let stored = disk.read(&path).ok()??;
        let index = SegmentIndex::decode(&stored, cluster).ok()?;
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
    pub fn index(&self, base: Lsn) -> Option<Arc<SegmentIndex>> {
        self.kept.iter().find(|(kept, _)| *kept == base).map(|(_, index)| Arc::clone(index))
    }

    pub fn keep(&mut self, index: &Arc<SegmentIndex>) {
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
    pub fn forget_before(&mut self, first: Lsn) {
        self.summaries.retain(|base, _| *base >= first);
        self.written.retain(|base| *base >= first);
        self.damaged.retain(|base| *base >= first);
        let gone = |(base, _): &(Lsn, Arc<SegmentIndex>)| *base < first;
        self.weight -=
            self.kept.iter().filter(|one| gone(one)).map(|one| one.1.weight()).sum::<usize>();
        self.kept.retain(|one| !gone(one));
    }
}
