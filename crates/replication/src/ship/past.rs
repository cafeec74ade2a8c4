//! Reads from the archive the records that a member needs and this log has deleted.

use plimsoll_node::Error;
use plimsoll_node::cluster::MemberName;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use wal::{Frame, LogReader, Lsn};

use super::error;
use crate::archive::{Archive, proven};
use crate::log;

/// Checks that the archive has the records from `needed` up to `first`, where the log of `reader` begins.
pub async fn check_archived(
    archive: Option<&Archive>,
    reader: &LogReader,
    member: &MemberName,
    (needed, first): (Lsn, Lsn),
) -> Result<(), Error> {
    let removed = || error::removed(member, needed, first);
    let lacks = |source| error::only_archived(member, needed, source);
    let archive = archive.ok_or_else(removed)?.clone();
    let catalog = archive.catalog().await.map_err(lacks)?;
    if catalog.begins(first) > needed {
        return Err(removed());
    }
    // This reads a frame from disk, which must not block the thread that sends ACKs.
    let reader = reader.clone();
    let end = reader.written().map(|written| written.lsn);
    let proving = spawn_blocking(move || proven(&reader, &archive, &catalog, end));
    let proven = proving.await.map_err(|_| log::Error::Stopped)?.map_err(lacks)?;
    proven.map(drop).ok_or_else(removed)
}

/// Archived frames being fetched for one member. A fetch may be slow, so the session keeps exchanging messages
/// meanwhile.
#[derive(Debug, Default)]
pub struct Past {
    coming: Option<mpsc::Receiver<Result<Frame, Error>>>,
    here: Option<Result<Frame, Error>>,
}

impl Past {
    /// Whether a frame is awaited from the archive.
    pub fn is_open(&self) -> bool {
        self.coming.is_some() && self.here.is_none()
    }

    /// Waits for the next frame. Cancel-safe.
    pub async fn arrive(&mut self) {
        let Some(coming) = &mut self.coming else { return };
        self.here = coming.recv().await;
        if self.here.is_none() {
            self.coming = None;
        }
    }

    /// Returns the next frame before `first`, if it has arrived. A new fetch starts at `needed`.
    ///
    /// # Errors
    /// The archive failed. The next session tries again.
    pub fn take(
        &mut self,
        archive: &Archive,
        member: &MemberName,
        needed: Lsn,
        first: Lsn,
    ) -> Result<Option<Frame>, Error> {
        if self.coming.is_none() && self.here.is_none() {
            self.coming = first.previous().map(|through| archive.frames(needed, through));
        }
        let here = self.here.take().or_else(|| self.coming.as_mut()?.try_recv().ok());
        here.transpose().map_err(|source| error::only_archived(member, needed, source))
    }
}
