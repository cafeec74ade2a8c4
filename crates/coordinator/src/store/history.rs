//! Where the event history is stored: beside the state, never in its transactions.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use anyhow::{Context, Result};
use tokio::task::spawn_blocking;

use super::Configured;

/// Not a table of the redb file: that has one writer at a time, so a failover could wait for the history.
const FILE: &str = "events.json";

impl Configured {
    /// `None` if none was written yet.
    pub(crate) async fn load_history(&self) -> Result<Option<Vec<u8>>> {
        match self {
            Configured::Etcd(store) => Ok(store.load_history().await?),
            Configured::Embedded(store) => {
                let path = store.beside(FILE);
                spawn_blocking(move || match fs::read(&path) {
                    Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                    read => read.map(Some).with_context(|| path.display().to_string()),
                })
                .await?
            }
        }
    }

    pub(crate) async fn save_history(&self, bytes: Vec<u8>) -> Result<()> {
        match self {
            Configured::Etcd(store) => Ok(store.save_history(&bytes).await?),
            Configured::Embedded(store) => {
                let path = store.beside(FILE);
                let write =
                    move || replace(&path, &bytes).with_context(|| path.display().to_string());
                spawn_blocking(write).await?
            }
        }
    }
}

/// Writes a whole file, or leaves the old one.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = path.with_extension("new");
    let mut file = plimsoll_node::private::file().truncate(true).open(&new)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    // On a full disk, the state needs the space that a partial file takes.
    written.and_then(|()| fs::rename(&new, path)).inspect_err(|_| drop(fs::remove_file(&new)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        // A file cannot replace a directory.
        fs::create_dir(&path).unwrap();
        assert!(replace(&path, b"{}").is_err());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
