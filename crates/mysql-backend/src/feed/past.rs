//! Reads changes that were purged from this member's log from the archive.
//!
//! Archive objects are copied one at a time into a small temporary log in its own folder, so the same code reads them
//! as reads the local log. Segments that the feed has passed are deleted.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use plimsoll_replication::archive::Archive;
use tokio::runtime::Handle;
use wal::{Body, Incarnation, Log, LogOptions, LogReader, Lsn};

use super::Error;

/// A segment holds about one or two archive objects.
const SEGMENT: LogOptions = LogOptions { segment_bytes: 16 << 20 };

/// Bytes that are taken from the member's own log at a time.
const JOIN_BYTES: usize = 16 << 20;

/// One feed's access to the archive.
pub struct Older {
    pub runtime: Handle,
    pub archive: Archive,
    /// The parent folder of the temporary logs.
    pub folder: Arc<Path>,
}

impl Older {
    /// Opens a temporary log with the archive object that holds `from`. Blocks its thread.
    pub fn open(&self, from: Lsn) -> Result<Past, Error> {
        Past::open(&self.runtime, self.archive.clone(), &self.folder, from)
    }
}

/// The temporary log. Its folder is deleted on drop.
pub struct Past {
    archive: Archive,
    log: Log,
    folder: Folder,
}

/// Deleted on drop, as a best effort. The agent removes leftovers when it starts.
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

    pub fn reader(&self) -> LogReader {
        self.log.reader()
    }

    /// Fetches the archive object that holds `next`, unless it is already here. Returns its last LSN.
    pub fn more(&mut self, runtime: &Handle, next: Lsn) -> Result<Lsn, Error> {
        if let Some(tail) = self.log.tail().filter(|tail| tail.lsn >= next) {
            return Ok(tail.lsn);
        }
        let parcel = runtime.block_on(self.archive.holding(next))?;
        self.log.take(&parcel)?;
        Ok(parcel.label().last.lsn)
    }

    /// At the archive's end, copies the next records from the member's own log, up to `visible`. Returns the last
    /// LSN, or `None` if there is nothing to copy yet.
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

    /// Deletes the whole segments before `keep`.
    pub fn forget(&mut self, keep: Lsn) -> Result<(), Error> {
        Ok(self.log.remover().remove_before(keep)?.finish()?)
    }
}

impl std::fmt::Debug for Past {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Past({})", self.folder.0.display())
    }
}
