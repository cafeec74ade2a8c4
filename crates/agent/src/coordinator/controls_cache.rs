//! Keeps on disk the last controls that this member received. A store that is rebuilt after all agents have restarted
//! must still know of observe mode, a pause and an unprotected source (I19).

use std::path::{Path, PathBuf};

use plimsoll_node::blocking::blocking;
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use plimsoll_replication::report::Controls;
use tokio::sync::watch;
use wal::Disk;

const FILE: &str = "controls.json";

/// The defaults if there is no file. An unreadable one counts as a pause: it may have held one, or observe mode.
pub(super) fn load(disk: &Disk, data_dir: &Path) -> Controls {
    let parsed = match disk.read(&data_dir.join(FILE)) {
        Ok(None) => return Controls::default(),
        Ok(Some(json)) => serde_json::from_slice(&json).ok(),
        Err(_) => None,
    };
    parsed.unwrap_or_else(|| Controls { paused: true, ..Controls::default() })
}

/// Returns when the link to the coordinators has ended. A failed write is repeated at the next change.
pub(super) async fn save(mut controls: watch::Receiver<Controls>, disk: Disk, data_dir: PathBuf) {
    while controls.changed().await.is_ok() {
        let Ok(json) = serde_json::to_vec(&*controls.borrow_and_update()) else { continue };
        let (disk, data_dir) = (disk.clone(), data_dir.clone());
        let write = move || {
            disk.create_folders(&data_dir)?;
            disk.replace(&data_dir.join(FILE), &json)
        };
        if let Ok(Err(error)) = blocking(write).await {
            tracing::warn!(code = %Code::RECOVER, file = FILE, error = causes(&error),
                "cannot save the cluster view to disk");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_file_counts_as_a_pause() {
        let folder = tempfile::tempdir().unwrap();
        let is_paused = || load(&Disk::system(), folder.path()).paused;
        assert!(!is_paused());
        let whole = serde_json::to_vec(&Controls::default()).unwrap();
        for length in 0..=whole.len() {
            std::fs::write(folder.path().join(FILE), &whole[..length]).unwrap();
            assert_eq!(is_paused(), length < whole.len(), "{length} bytes");
        }
    }
}
