//! Puts the host's unwritten files on disk.

use std::thread;

use tokio::sync::oneshot;

/// Unlike `DataDirectory::sync`, this reaches every file system, also if the agent may not read the server's
/// directories: the binlog that a crash has left, MariaDB's `db.opt`, and MyISAM tables.
pub async fn flush_page_cache() {
    in_own_thread(rustix::fs::sync).await;
}

/// Not in the runtime's blocking pool, whose shutdown would wait for a hanging file system.
pub(super) async fn in_own_thread(sync: impl Fn() + Clone + Send + 'static) {
    let ((done, synced), copy) = (oneshot::channel(), sync.clone());
    let spawned = thread::Builder::new().name("sync".to_owned()).spawn(move || {
        copy();
        let _ = done.send(());
    });
    if spawned.is_err() || synced.await.is_err() {
        sync();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_hanging_sync_does_not_hold_up_the_end_of_a_runtime() {
        let (ended, has_ended) = std::sync::mpsc::channel();
        let disk = Arc::new(Barrier::new(2));
        let (begins, hangs) = (disk.clone(), disk.clone());
        thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_multi_thread().build().unwrap();
            runtime.spawn(in_own_thread(move || {
                hangs.wait();
                hangs.wait();
            }));
            begins.wait();
            drop(runtime);
            ended.send(()).unwrap();
        });
        has_ended.recv_timeout(Duration::from_secs(30)).expect("the runtime waits for the sync");
        disk.wait();
    }
}
