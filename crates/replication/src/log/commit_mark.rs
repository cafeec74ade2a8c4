//! A record that is known to be committed, kept across restarts, for retention alone.
//!
//! A restarted member learns the commit point from a running epoch. With full disks no epoch can start, so
//! without this mark no segment could ever be deleted. Nothing is applied or served because of it (I4).

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use wal::{Disk, Incarnation, LogPoint, Lsn, Removal};

use super::LogHandle;

const FILE: &str = "committed.json";

#[derive(Serialize, Deserialize)]
struct Stored {
    incarnation: Incarnation,
    committed: LogPoint,
}

/// The mark of one log. Its methods do file I/O.
#[derive(Debug, Clone)]
pub struct CommitMark {
    log: LogHandle,
    path: PathBuf,
}

impl CommitMark {
    pub fn new(log: LogHandle, folder: &Path) -> CommitMark {
        CommitMark { log, path: folder.join(FILE) }
    }

    /// The newest record known to be committed, now or before a restart.
    pub fn committed(&self) -> Option<Lsn> {
        self.visible().or_else(|| self.stored())
    }

    /// Stores the commit point once it has moved into another segment.
    pub fn advance(&self) -> Result<(), wal::Error> {
        let Some(visible) = self.visible() else { return Ok(()) };
        let segments = self.log.reader.segments_in_memory();
        let ends = segments.into_iter().filter_map(|segment| segment.last_lsn);
        let Some(passed) = ends.filter(|last| *last < visible).max() else { return Ok(()) };
        if self.stored() > Some(passed) {
            return Ok(());
        }
        let Some(committed) = self.log.reader.point_at(visible)? else { return Ok(()) };
        let stored = serde_json::json!(Stored { incarnation: self.log.incarnation, committed });
        Disk::system().replace(&self.path, stored.to_string().as_bytes())
    }

    /// As [`LogHandle::remove_before`], also before the first epoch after a restart.
    pub fn remove_before(&self, keep: Lsn) -> Result<Removal, wal::Error> {
        self.log.remover.remove_before(self.committed().map_or(Lsn::FIRST, |lsn| lsn.min(keep)))
    }

    fn visible(&self) -> Option<Lsn> {
        self.log.progress.borrow().visible
    }

    /// An unreadable mark, or one that names a record this log lacks, is ignored. Retention then keeps more.
    fn stored(&self) -> Option<Lsn> {
        let Stored { incarnation, committed } =
            serde_json::from_slice(&std::fs::read(&self.path).ok()?).ok()?;
        let found = self.log.reader.point_at(committed.lsn).ok()??;
        (incarnation == self.log.incarnation && found == committed).then_some(committed.lsn)
    }
}
