//! Saves the coordinators' addresses that the leader lists, so that a restarted agent or router, and subcommands, find
//! it when the configured ones are lost.

use std::path::{Path, PathBuf};

use plimsoll_node::blocking::blocking;
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use tokio::sync::watch;
use wal::Disk;

use super::Controls;

const FILE: &str = "coordinators.json";

/// The saved addresses; none if the file cannot be read.
pub fn load(disk: &Disk, data_dir: &Path) -> Vec<String> {
    let json = disk.read(&data_dir.join(FILE)).ok().flatten();
    json.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
}

/// `configured`, and then the other saved ones.
pub fn after(configured: &[String], disk: &Disk, data_dir: &Path) -> Vec<String> {
    let others = load(disk, data_dir).into_iter().filter(|one| !configured.contains(one));
    configured.iter().cloned().chain(others).collect()
}

/// Returns when the link to the coordinators has ended. A failed write is repeated at the next change.
pub async fn save(mut controls: watch::Receiver<Controls>, disk: Disk, data_dir: PathBuf) {
    let mut saved = load(&disk, &data_dir);
    while controls.changed().await.is_ok() {
        let listed: Vec<String> =
            controls.borrow_and_update().coordinators.values().cloned().collect();
        if listed == saved {
            continue;
        }
        let json = serde_json::to_vec(&listed).expect("a list of strings");
        let (disk, data_dir) = (disk.clone(), data_dir.clone());
        let write = move || {
            disk.create_folders(&data_dir)?;
            disk.replace(&data_dir.join(FILE), &json)
        };
        match blocking(write).await {
            Ok(Ok(())) => saved = listed,
            Ok(Err(error)) => tracing::warn!(code = %Code::RECOVER, error = causes(&error),
                "cannot save the coordinators' addresses"),
            Err(_) => return,
        }
    }
}
