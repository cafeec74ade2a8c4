//! A damaged segment of a log, written anew from the archive (I13).

use plimsoll_node::Error;
use tokio::task::spawn_blocking;
use wal::{Damage, RepairedSegment};

use super::Archive;

impl Archive {
    /// Writes the segment's records anew. What comes back has no name yet.
    ///
    /// # Errors
    /// [`Error::Gap`]: it was not archived, or is not there any more; [`Error::Log`]: the records do not
    /// fit. Those of [`Archive::holding`].
    pub async fn mend(&self, damage: Damage) -> Result<RepairedSegment, Error> {
        let (first, last) = damage.records();
        let mut frames = self.frames(first, last);
        let mut repair = damage.begin()?;
        while let Some(frame) = frames.recv().await {
            repair.take(&frame?)?;
        }
        // An fsync of a whole segment: not on a thread that others wait for.
        let finished = spawn_blocking(|| repair.finish()).await;
        Ok(finished.map_err(|broken| self.failed("complete a read")(broken.into()))??)
    }
}
