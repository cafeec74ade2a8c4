//! Where the binlog of a source that died must end, before it starts again.
//!
//! A server that starts after a crash commits whatever its binlog holds, also what was on its way to the
//! quorum and is on no other server. Cut in front of that while it is down, its binlog makes the engine roll
//! back what was only prepared, and the server follows at once (`plimsoll rewind`). That its server was opened is noted
//! beside the log until it follows again: nobody can ask a server that is down.

use std::path::Path;

use plimsoll_node::config::AgentConfig;
use serde::{Deserialize, Serialize};
use wal::{Disk, Epoch};

use super::evidence::Evidence;

const FILE: &str = "source.json";

/// The server was opened as source, and has not followed since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tenure {
    pub epoch: Epoch,
    pub server_uuid: String,
}

impl Tenure {
    /// Notes it, durably; before the server is opened.
    pub fn begin(&self, config: &AgentConfig) -> Result<(), wal::Error> {
        let text = serde_json::to_vec(self).expect("plain data");
        Disk::system().replace(&config.data_dir.join(FILE), &text)
    }

    /// It is over; said before the server's checkpoint says so: a binlog that grows again is never cut.
    pub fn end(config: &AgentConfig) -> std::io::Result<()> {
        Evidence::remove(&config.data_dir)?;
        match std::fs::remove_file(config.data_dir.join(FILE)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            _ => std::fs::File::open(&config.data_dir)?.sync_all(),
        }
    }

    /// What is noted in an agent's folder.
    pub fn load(folder: &Path) -> Result<Option<Tenure>, wal::Error> {
        let text = Disk::system().read(&folder.join(FILE))?;
        // One that cannot be read was never finished: then the server was not opened.
        Ok(text.and_then(|text| serde_json::from_slice(&text).ok()))
    }
}
