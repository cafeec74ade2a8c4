//! Keeps this member's last view of the cluster on disk. A lost coordinator store is rebuilt from it
//! (`coordinator/recover`).
//!
//! A new quorum policy or voter set is written before the rest of the agent sees it, so a policy under which a
//! shipper may have committed is never forgotten. Any other change is passed on at once, so an agent whose disk hangs
//! still learns that it must hand over. Older views never get here (`report/link.rs`).

use std::path::{Path, PathBuf};
use std::time::Duration;

use plimsoll_node::blocking::blocking;
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use plimsoll_replication::report::View;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wal::Disk;

const FILE: &str = "cluster.json";

/// Between two tries to write it.
const AGAIN: Duration = Duration::from_secs(1);

/// The view saved in `folder`. An unreadable file counts as missing, and will be rewritten.
pub fn load(disk: &Disk, folder: &Path) -> Option<View> {
    let text = disk.read(&folder.join(FILE)).ok()??;
    serde_json::from_slice(&text).ok()
}

/// Hands views on and keeps them, until `stop`. `known`: what is on disk.
pub(crate) async fn keep(
    received: watch::Receiver<Option<View>>,
    shown: watch::Sender<Option<View>>,
    (disk, folder): (Disk, PathBuf),
    known: Option<View>,
    stop: CancellationToken,
) {
    let (kept, on_disk) = watch::channel(known);
    let both = async {
        tokio::join!(
            hand_on(received.clone(), on_disk, shown),
            write(received, kept, &disk, folder)
        )
    };
    stop.run_until_cancelled(both).await;
}

/// Returns when no more views can come.
async fn hand_on(
    mut received: watch::Receiver<Option<View>>,
    mut on_disk: watch::Receiver<Option<View>>,
    shown: watch::Sender<Option<View>>,
) {
    loop {
        let ended = tokio::select! {
            changed = received.changed() => changed.is_err(),
            changed = on_disk.changed() => changed.is_err(),
        };
        if ended {
            return;
        }
        let Some(view) = received.borrow_and_update().clone() else { continue };
        let rule = on_disk.borrow_and_update().as_ref().map(|known| known.config.clone());
        if rule.as_ref() == Some(&view.config) {
            shown.send_if_modified(|shown| {
                let news = shown.as_ref() != Some(&view);
                *shown = Some(view);
                news
            });
        }
    }
}

/// Writes the newest view, one after the other.
async fn write(
    mut received: watch::Receiver<Option<View>>,
    kept: watch::Sender<Option<View>>,
    disk: &Disk,
    folder: PathBuf,
) {
    let mut warned = false;
    while received.changed().await.is_ok() {
        loop {
            let Some(view) = received.borrow_and_update().clone() else { break };
            if kept.borrow().as_ref().map(lasting) == Some(lasting(&view)) {
                break;
            }
            let (disk, folder, next) = (disk.clone(), folder.clone(), view.clone());
            match blocking(move || store(&disk, &folder, &next)).await {
                Ok(Ok(())) => {
                    warned = false;
                    kept.send_replace(Some(view));
                    break;
                }
                Ok(Err(error)) if !warned => {
                    warned = true;
                    tracing::warn!(code = %Code::RECOVER, error = causes(&error),
                        "cannot save the cluster view to disk");
                }
                _ => {}
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}

/// Without what changes all the time.
fn lasting(view: &View) -> View {
    let mut view = view.clone();
    (view.revision, view.doubted) = (0, None);
    view.consumers.clear();
    view.members.iter_mut().for_each(|member| member.reached = None);
    view
}

fn store(disk: &Disk, folder: &Path, view: &View) -> std::io::Result<()> {
    disk.create_folders(folder).map_err(std::io::Error::other)?;
    let text = serde_json::to_vec(view)?;
    disk.replace(&folder.join(FILE), &text).map_err(std::io::Error::other)
}
