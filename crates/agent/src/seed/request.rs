//! The durable request to seed this member's server: a file in the agent's data directory.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use wal::Disk;

const FILE: &str = "seed.json";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Request {
    overwrite: bool,
}

/// Has the agent seed its server when it next runs as a replica. Without `overwrite` it refuses a server that holds data.
///
/// # Errors
/// `data_dir` cannot be created or written.
#[doc(hidden)]
pub fn request_seed(data_dir: &Path, overwrite: bool) -> io::Result<()> {
    let (disk, text) = (Disk::system(), serde_json::to_vec(&Request { overwrite })?);
    disk.create_folders(data_dir).map_err(io::Error::other)?;
    disk.replace(&data_dir.join(FILE), &text).map_err(io::Error::other)
}
