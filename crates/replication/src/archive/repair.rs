//! Rebuilds a corrupt log segment from the archive (I13).

use plimsoll_node::Error;
use tokio::task::spawn_blocking;
use wal::{Damage, RepairedSegment};

use super::Archive;

impl Archive {
    /// Rewrites the segment's records. The result is not yet part of the log.
    ///
    /// # Errors
    /// The records are not in the archive, cannot be read, or do not fit the segment.
    pub async fn repair(&self, damage: Damage) -> Result<RepairedSegment, Error> {
        let (first, last) = damage.records();
        let mut frames = self.frames(first, last);
        let mut repair = damage.begin()?;
        while let Some(frame) = frames.recv().await {
            repair.take(&frame?)?;
        }
        // Fsyncing a whole segment must not block the runtime's thread.
        let finished = spawn_blocking(|| repair.finish()).await;
        Ok(finished.map_err(|broken| self.failed("complete a read")(broken.into()))??)
    }
}
