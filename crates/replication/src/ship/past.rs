//! What a member lacks and this log has no more, out of the archive.

use plimsoll_node::Error;
use plimsoll_node::cluster::MemberName;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use wal::{Frame, LogReader, Lsn};

use super::error;
use crate::archive::{Archive, proven};
use crate::log;

/// Can the archive give a member what it needs, up to `first`, with which the log of `reader` begins?
pub async fn goes_back(
    archive: Option<&Archive>,
    reader: &LogReader,
    member: &MemberName,
    (needed, first): (Lsn, Lsn),
) -> Result<(), Error> {
    let removed = || error::removed(member, needed, first);
    let lacks = |source| error::only_archived(member, needed, source);
    let archive = archive.ok_or_else(removed)?.clone();
    let catalog = archive.look().await.map_err(lacks)?;
    if catalog.begins(first) > needed {
        return Err(removed());
    }
    // Reads a frame of the log: not on a thread that ACKs wait for.
    let reader = reader.clone();
    let end = reader.written().map(|written| written.lsn);
    let proving = spawn_blocking(move || proven(&reader, &archive, &catalog, end));
    let proven = proving.await.map_err(|_| log::Error::Stopped)?.map_err(lacks)?;
    proven.map(drop).ok_or_else(removed)
}

/// Frames from the archive on their way to one member. A fetch may take long: the session goes on with
/// hearing and telling meanwhile.
#[derive(Debug, Default)]
pub struct Past {
    coming: Option<mpsc::Receiver<Result<Frame, Error>>>,
    here: Option<Result<Frame, Error>>,
}

impl Past {
    /// Is the archive asked for something?
    pub fn is_open(&self) -> bool {
        self.coming.is_some() && self.here.is_none()
    }

    /// Waits for the next frame. Nothing is lost where this is broken off.
    pub async fn arrive(&mut self) {
        let Some(coming) = &mut self.coming else { return };
        self.here = coming.recv().await;
        if self.here.is_none() {
            self.coming = None;
        }
    }

    /// The next frame of those in front of `first`, if it is here; `needed` is the record to begin with.
    ///
    /// # Errors
    /// The archive's: the next session asks anew.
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
