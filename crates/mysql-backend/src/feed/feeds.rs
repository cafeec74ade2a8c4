//! Opens a member's feeds, each with a thread of its own.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use plimsoll_replication::archive::Archive;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;
use wal::{LogReader, Lsn};

use super::monitor::Monitor;
use super::reading::{Progress, Reading};
use super::{Committed, Encoder, Error, Marks, Older};

/// The limit on concurrent feeds. Each has a thread.
const FEEDS_MAX: usize = 32;
/// Chunks buffered between the thread and the consumer's socket, so that neither waits for the other.
const CHUNKS_AHEAD: usize = 4;

/// The feeds of one member.
#[derive(Debug, Clone)]
pub struct Feeds {
    places: Arc<Semaphore>,
    folder: Arc<Path>,
    stop: CancellationToken,
}

/// The receiving end of a feed.
#[derive(Debug)]
pub struct Feed {
    /// Lines, of which only a long one is split between chunks. An error is the last item, and says why the feed ended.
    pub chunks: mpsc::Receiver<Result<Bytes, Error>>,
}

impl Feeds {
    /// `stop` ends all feeds. `folder` holds the records fetched from the archive, and must have no other use.
    pub fn new(folder: &Path, stop: CancellationToken) -> Feeds {
        // Remove the leftovers of a killed process. The folder may not exist.
        let _ = std::fs::remove_dir_all(folder);
        Feeds { places: Arc::new(Semaphore::new(FEEDS_MAX)), folder: folder.into(), stop }
    }

    /// Starts after the record `after` (`None`: at the first one), and continues as `visible` rises. Ends when the
    /// [`Feed`] is dropped. Records purged from `local` come from `archive`, which has the same history. Blocks its
    /// thread. Fails if there are too many feeds, or if neither the log nor the archive has the start.
    pub fn open(
        &self,
        local: LogReader,
        archive: Option<Archive>,
        visible: watch::Receiver<Option<Lsn>>,
        after: Option<Lsn>,
        encoder: Encoder,
        marks: Marks,
    ) -> Result<Feed, Error> {
        let full = "this agent already has 32 open feeds; use another member's agent";
        let place = Arc::clone(&self.places).try_acquire_owned().map_err(|_| Error::Ended(full))?;
        let (runtime, folder, stop) = (Handle::current(), self.folder.clone(), self.stop.clone());
        let older = archive.map(|archive| Older { runtime: runtime.clone(), archive, folder });
        let mut log = Committed::new(local, after, None).with_archive(older)?;
        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
        log.monitor = Monitor::new(stop.clone(), sender.clone());
        encoder.definitions.serve(
            encoder.tables.clone(),
            encoder.catch_up.clone(),
            log.monitor.clone(),
        );
        let reading = Reading {
            log,
            visible,
            encoder,
            marks,
            sender,
            runtime,
            stop,
            progress: Progress::default(),
        };
        tokio::task::spawn_blocking(move || {
            reading.run();
            drop(place);
        });
        Ok(Feed { chunks })
    }
}
