//! Changes that this member's log has no more, out of the archive.
//!
//! A small log of their own, in a folder of its own, which the archive fills archive object by archive object and which is
//! trimmed behind the reader: so they are read by the same code as all others.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use plimsoll_replication::archive::{self, Archive};
use tokio::runtime::Handle;
use wal::{Body, Incarnation, Log, LogOptions, LogReader, Lsn};

use super::Error;

/// An archive object or two; what does not fit begins another.
const SEGMENT: LogOptions = LogOptions { segment_bytes: 16 << 20 };

/// Bytes that are taken from the member's own log at a time.
const JOIN_BYTES: usize = 16 << 20;

/// Where the past is, for one feed.
pub struct Older {
    pub runtime: Handle,
    pub archive: Archive,
    /// In which it lies meanwhile.
    pub folder: Arc<Path>,
}

impl Older {
    /// The archive object that holds `from`, and then more. Blocks its thread.
    ///
    /// # Errors
    /// Those of [`Past::more`]; no room.
    pub fn open(&self, from: Lsn) -> Result<Past, Error> {
        Past::open(&self.runtime, self.archive.clone(), &self.folder, from)
    }
}

/// The log, and its folder, which goes with it.
pub struct Past {
    archive: Archive,
    log: Log,
    folder: Folder,
}

/// Best effort: what is left is removed when the agent starts.
struct Folder(PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl Past {
    fn open(runtime: &Handle, archive: Archive, folder: &Path, from: Lsn) -> Result<Past, Error> {
        let failed = |source| wal::Error::Io { what: "create", path: folder.to_owned(), source };
        plimsoll_node::private::create_dir(folder).map_err(failed)?;
        let incarnation = Incarnation::from_bytes(rand::random());
        let folder = Folder(folder.join(incarnation.to_string()));
        let log = Log::create(&folder.0, archive.cluster(), incarnation, SEGMENT)?;
        let mut past = Past { archive, log, folder };
        past.more(runtime, from)?;
        Ok(past)
    }

    /// Reads what there is of it.
    pub fn reader(&self) -> LogReader {
        self.log.reader()
    }

    /// Fetches the archive object that holds `next`, unless it is here; gives its last record.
    ///
    /// # Errors
    /// [`Error::Archive`], [`Error::Log`].
    pub fn more(&mut self, runtime: &Handle, next: Lsn) -> Result<Lsn, Error> {
        if let Some(tail) = self.log.tail().filter(|tail| tail.lsn >= next) {
            return Ok(tail.lsn);
        }
        let parcel = runtime.block_on(self.archive.holding(next))?;
        self.log.take(&parcel)?;
        Ok(parcel.label().last.lsn)
    }

    /// Where the archive ends: takes what follows from the member's own log, up to `visible`. Gives the
    /// last record; `None`: there is nothing yet.
    ///
    /// # Errors
    /// [`Error::Log`].
    pub fn join(&mut self, local: &LogReader, visible: Option<Lsn>) -> Result<Option<Lsn>, Error> {
        let next = Lsn::after(self.log.tail().map(|tail| tail.lsn));
        let Some(visible) = visible.filter(|&visible| visible >= next) else { return Ok(None) };
        let (mut cursor, mut bytes, mut last) = (local.cursor(next)?, 0, None);
        while bytes < JOIN_BYTES
            && let Some(frame) = cursor.next_frame(visible)?
            && frame.last().lsn <= visible
        {
            self.log.append(&frame)?;
            bytes += frame.bytes().len();
            last = Some(frame.last().lsn);
        }
        Ok(last)
    }

    /// Fetches the rest of the transaction that begins at `first` and ends before `visible`.
    ///
    /// # Errors
    /// Those of [`Past::more`].
    pub fn complete(
        &mut self,
        runtime: &Handle,
        local: &LogReader,
        first: Lsn,
        visible: Lsn,
    ) -> Result<(), Error> {
        let mut next = first;
        loop {
            let through = match self.more(runtime, next) {
                Err(gap) if gap.is_archive_gap() => self.join(local, Some(visible))?.ok_or(gap)?,
                through => through?,
            };
            let mut cursor = self.reader().cursor(next)?;
            while let Some(frame) = cursor.next_frame(through)? {
                let ends = |record: &wal::Record| {
                    record.lsn >= first
                        && matches!(record.body, Body::Transaction(_) | Body::ChunkEnd(_))
                };
                if frame.records()?.iter().any(ends) {
                    return Ok(());
                }
            }
            next = through.next();
        }
    }

    /// Lets go what lies before `keep`, by whole segments.
    ///
    /// # Errors
    /// [`Error::Log`].
    pub fn forget(&mut self, keep: Lsn) -> Result<(), Error> {
        Ok(self.log.remover().remove_before(keep)?.finish()?)
    }
}

impl std::fmt::Debug for Past {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Past({})", self.folder.0.display())
    }
}
