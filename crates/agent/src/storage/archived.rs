//! How much of this member's log is in the archive.

use std::sync::{Arc, Mutex, PoisonError};

use plimsoll_replication::archive::Archive;
use wal::Lsn;

/// The archive, and how far this log is archived.
#[derive(Debug, Clone)]
pub(crate) struct Archived {
    pub archive: Archive,
    through: Arc<Mutex<Option<Lsn>>>,
}

impl Archived {
    pub fn new(archive: Archive) -> Archived {
        Archived { archive, through: Arc::default() }
    }

    /// The LSN up to which the whole log is archived; `None` if nothing is known to be.
    pub fn through(&self) -> Option<Lsn> {
        // No code that can panic runs under the lock.
        *self.through.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The archive, once it is known to have this log's history.
    pub fn proven(&self) -> Option<Archive> {
        self.through().map(|_| self.archive.clone())
    }

    pub(super) fn reached(&self, lsn: Option<Lsn>) {
        let mut through = self.through.lock().unwrap_or_else(PoisonError::into_inner);
        *through = lsn;
    }
}
