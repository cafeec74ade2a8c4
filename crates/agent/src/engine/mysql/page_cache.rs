//! Puts the host's unwritten files on disk. Unlike `DataDirectory::sync`, this reaches every file system, also if the
//! agent may not read the server's directories: the binlog that a crash has left, MariaDB's `db.opt`, and MyISAM tables.

use tokio::sync::oneshot;

pub(super) async fn flush_page_cache() {
    let (done, flushed) = oneshot::channel();
    // Not the runtime's pool, whose shutdown would wait for a hanging file system.
    let spawned = std::thread::Builder::new().name("sync".to_owned()).spawn(move || {
        rustix::fs::sync();
        let _ = done.send(());
    });
    if spawned.is_err() || flushed.await.is_err() {
        rustix::fs::sync();
    }
}
