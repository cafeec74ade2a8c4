//! Where the binlog of a source that died must end, before it starts again.
//!
//! A server that starts after a crash commits whatever its binlog holds, also what was on its way to the
//! quorum and is on no other server. Cut in front of that while it is down, its binlog makes the engine roll
//! back what was only prepared, and the server follows at once (`plimsoll rewind`). That its server was opened is noted
//! beside the log until it follows again: nobody can ask a server that is down.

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

/// The server was opened as source, and has not followed since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceMarker {
    pub epoch: Epoch,
    pub server_uuid: String,
}

impl SourceMarker {
    /// Notes it, durably; before the server is opened.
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

    /// What is noted in an agent's folder.
    pub fn load(folder: &Path) -> Result<Option<SourceMarker>, wal::Error> {
        let text = Disk::system().read(&folder.join(FILE))?;
        // One that cannot be read was never finished: then the server was not opened.
        Ok(text.and_then(|text| serde_json::from_slice(&text).ok()))
    }
}
