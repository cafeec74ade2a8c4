//! Deletes a log's oldest segments (retention), or starts an empty log at a later LSN.
//!
//! First the state that the remaining log depends on is written. Then the segments leave the view, so that no
//! new reader starts there. Then the files are deleted, oldest first, so an interruption leaves no gap.

use std::path::PathBuf;
use std::sync::Arc;

use crate::beginning::Beginning;
use crate::read::view::Shared;
use crate::{Disk, Error, Fault, Log, LogReader, Lsn, index};

/// Deletes the oldest segments, from any thread. No append waits for it.
///
/// Only a [`Log`] creates one, because its lock excludes other processes. It must not be used after that log
/// is dropped.
#[derive(Debug, Clone)]
pub struct Remover {
    shared: Arc<Shared>,
}

/// Segments that have left the view, but whose files still exist.
#[derive(Debug)]
#[must_use = "the files come back at the next opening unless they are removed"]
pub struct Removal {
    disk: Disk,
    dir: PathBuf,
    paths: Vec<PathBuf>,
    bytes: u64,
}

impl Removal {
    pub fn segments(&self) -> usize {
        self.paths.len()
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Durably deletes the files. It may run on any thread, concurrently with the writer. After an error, the
    /// remaining files return to the log when it is next opened.
    pub fn finish(self) -> Result<(), Error> {
        for path in &self.paths {
            index::forget(&self.disk, path);
            self.disk.remove(path)?;
            self.disk.sync_folder(&self.dir)?;
        }
        Ok(())
    }
}

impl Remover {
    /// Removes the oldest segments whose records all lie before `keep`, but never the newest. Readers
    /// positioned there get [`Error::Gone`]. The caller must keep records that are not visible yet or are
    /// still needed. After an error the log is unchanged.
    pub fn remove_before(&self, keep: Lsn) -> Result<Removal, Error> {
        let shared = &self.shared;
        // Excludes rewrites and truncations. Meanwhile the writer only adds segments after those being removed.
        let _files = shared.lock_files();
        let view = shared.read();
        let nexts = view.segments.iter().skip(1);
        let count = nexts.take_while(|next| next.header.base <= keep).count();
        let first = view.segments.get(count).cloned();
        let gone = view.segments.iter().take(count);
        let paths = gone.clone().map(|segment| segment.path.clone()).collect();
        let bytes = gone.map(|segment| segment.end).sum();
        let stored = Lsn::after(view.beginning.as_ref().map(|beginning| beginning.last().lsn));
        drop(view);
        let removal = Removal { disk: shared.disk.clone(), dir: shared.dir.clone(), paths, bytes };
        if let Some(first) = first.filter(|_| count > 0) {
            match Beginning::before(&LogReader::of(Arc::clone(shared)), &first) {
                Ok(beginning) => {
                    beginning.store(&shared.disk, &shared.dir)?;
                    shared.write().begin_at(beginning);
                }
                // An unfinished deletion has stored a later beginning, which covers these segments too.
                Err(Error::Gone { .. }) if first.header.base <= stored => {
                    shared.write().segments.drain(..count);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(removal)
    }
}

impl Log {
    pub fn remover(&self) -> Remover {
        Remover { shared: Arc::clone(&self.shared) }
    }

    /// Durably starts an empty log at `beginning` instead of record 1.
    ///
    /// # Errors
    /// [`Error::Refused`] if this log is not empty, or already has a beginning. Others as [`Log::append`].
    pub fn begin(&mut self, beginning: Beginning) -> Result<(), Error> {
        self.usable()?;
        if let Some(last) = self.link.last {
            let (expected, found) = (last.lsn.next(), beginning.last().lsn.next());
            return Err(Error::Refused(Fault::Lsn { expected, found }));
        }
        beginning.fits(self.cluster()).map_err(Error::Refused)?;
        // An empty segment would claim that the log begins with record 1.
        let disk = self.shared.disk.clone();
        let empty = self.live.take().map(|live| live.file.path().to_owned());
        let removed = empty
            .map_or(Ok(()), |path| disk.remove(&path).and_then(|()| disk.sync_folder(&self.dir)));
        removed.map_err(|error| self.poison(error))?;
        self.shared.write().segments.clear();
        beginning.store(&self.shared.disk, &self.dir)?;
        self.link = beginning.link();
        self.context = Some(beginning.context().clone());
        self.flushed = self.link.last;
        self.shared.write().beginning = Some(Arc::new(beginning));
        Ok(())
    }
}
