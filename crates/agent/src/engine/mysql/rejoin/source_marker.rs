//! Where the binlog of a source that died must end, before it starts again.
//!
//! A server that starts after a crash commits everything in its binlog, including transactions that never reached the
//! quorum. If the binlog is truncated before those while the server is down, the engine rolls them back as merely
//! prepared, and the server can follow at once (`plimsoll rewind`). A server that is down cannot be queried, so a
//! marker beside the log records that it was made writable, until it follows again.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::config::AgentConfig;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use wal::{Disk, Epoch};

use super::evidence::Evidence;
use crate::state::Shared;

const FILE: &str = "source.json";
const RESET: &str = "binlog-was-reset";

/// The server was made writable as the source, and has not followed since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceMarker {
    pub epoch: Epoch,
    pub server_uuid: String,
}

impl SourceMarker {
    /// Writes the marker durably. Call it before making the server writable.
    pub fn begin(&self, config: &AgentConfig) -> Result<(), wal::Error> {
        let text = serde_json::to_vec(self).expect("plain data");
        Disk::system().replace(&config.data_dir.join(FILE), &text)
    }

    /// Ends the marker. Call it before changing the server's checkpoint, so that a binlog that grows again is never
    /// truncated.
    pub fn end(config: &AgentConfig) -> std::io::Result<()> {
        Evidence::remove(&config.data_dir)?;
        for name in [RESET, FILE] {
            match std::fs::remove_file(config.data_dir.join(name)) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        std::fs::File::open(&config.data_dir)?.sync_all()
    }

    /// Whether the server's binlog was reset while it was the source. Its GTIDs then no longer show what it has.
    pub fn had_reset(config: &AgentConfig) -> bool {
        config.data_dir.join(RESET).exists()
    }

    /// Records that for [`SourceMarker::had_reset`], until it is dropped.
    pub async fn note_resets(config: Arc<AgentConfig>, shared: Shared) {
        let mut state = shared.watch();
        while state.wait_for(|now| now.in_epoch.protection.was_reset).await.is_ok() {
            let path = config.data_dir.join(RESET);
            if matches!(
                spawn_blocking(move || Disk::system().replace(&path, b"")).await,
                Ok(Ok(()))
            ) {
                drop(state.wait_for(|now| !now.in_epoch.protection.was_reset).await);
            } else {
                sleep(Duration::from_secs(1)).await;
            }
        }
    }

    /// The marker in an agent's data directory.
    pub fn load(folder: &Path) -> Result<Option<SourceMarker>, wal::Error> {
        let text = Disk::system().read(&folder.join(FILE))?;
        // An unreadable marker was never completed, so the server was not made writable.
        Ok(text.and_then(|text| serde_json::from_slice(&text).ok()))
    }
}
