//! Lets `plimsoll coordinator recover` have the port of a running coordinator that has no store.
//!
//! `plimsoll up` cannot stop its coordinator alone, and recovery needs the agent. So `recover` locks the coordinator's
//! directory. A coordinator that waits for a store then exits, and its next start waits for the lock.

use std::fs::File;
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_coordinator::has_managed_store;
use plimsoll_node::config::ManagedEtcd;

const POLL: Duration = Duration::from_millis(500);
/// Time for the coordinator to notice and exit.
const PORT_FREE_WITHIN: Duration = Duration::from_secs(5);

/// Held until the result is dropped. Returns when `listen` is free, or will not become so.
pub(super) fn take(managed: &ManagedEtcd, listen: &str) -> anyhow::Result<File> {
    let directory = &managed.data_dir;
    let lock = plimsoll_node::private::create_dir(directory).and_then(|()| File::open(directory));
    let lock = lock.and_then(|file| file.lock().map(|()| file));
    let lock = lock.with_context(|| format!("cannot lock {}", directory.display()))?;
    let began = Instant::now();
    while TcpListener::bind(listen).is_err() && began.elapsed() < PORT_FREE_WITHIN {
        std::thread::sleep(POLL / 5);
    }
    Ok(lock)
}

fn is_taken(directory: &Path) -> bool {
    let attempt = File::open(directory).map(|file| file.try_lock_shared());
    matches!(attempt, Ok(Err(std::fs::TryLockError::WouldBlock)))
}

pub(super) async fn until_free(managed: &ManagedEtcd) {
    while is_taken(&managed.data_dir) {
        tokio::time::sleep(POLL).await;
    }
}

/// Returns when this coordinator should make room.
pub(super) async fn until_wanted(managed: &ManagedEtcd) {
    while !is_taken(&managed.data_dir) || has_managed_store(managed) {
        tokio::time::sleep(POLL).await;
    }
}
