//! Gets an index from the cache, from the file beside the segment, or by reading the segment.

use std::sync::{Arc, PoisonError};

use crate::index::{Growing, Sealed, SegmentIndex, Summary};
use crate::read::view::{load_index, sealed};
use crate::{Error, LogReader, Lsn};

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
        match load_index(shared, &sealed) {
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
            if known() || load_index(self.shared(), &sealed).is_some() {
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
                sealed.store(&self.shared().disk, self.cluster(), &index)?;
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
            known || load_index(shared, &sealed).is_some()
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
