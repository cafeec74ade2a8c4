//! Syncs a relaxed MariaDB's files in the background: when it becomes relaxed, and after the source's DDL (I25).
//!
//! Neither COMMITs nor the restoring of the flushes wait for that. A replica's applier syncs by itself.

use plimsoll_mysql::server::data_directory::DataDirectory;
use tokio::sync::watch;
use wal::{Body, TransactionClass};

/// The data directory, while the server is a relaxed MariaDB. Each change asks for a sync. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct FileSync(watch::Sender<Option<DataDirectory>>);

impl FileSync {
    /// The source has written `body` to its binlog, so its files are changed.
    pub fn logged(&self, body: &Body) {
        if let Body::Transaction(transaction) | Body::ChunkEnd(transaction) = body
            && matches!(transaction.class, TransactionClass::Ddl | TransactionClass::CreateSelect)
        {
            self.0.send_if_modified(|directory| directory.is_some());
        }
    }

    /// A new directory is synced at once, because no sync has followed the DDL that ran with full flushes.
    pub(super) fn set(&self, directory: Option<DataDirectory>) {
        if *self.0.borrow() != directory {
            self.0.send_replace(directory);
        }
    }

    /// Whether the directory can no longer be synced.
    pub(super) fn has_obstacle(&self) -> bool {
        let directory = self.0.borrow().clone();
        directory.is_some_and(|directory| directory.obstacle().is_some())
    }

    /// Never returns.
    pub(super) async fn run(&self) {
        let mut due = self.0.subscribe();
        loop {
            let directory = due.borrow_and_update().clone();
            if let Some(directory) = directory {
                directory.sync().await;
            }
            // `self` keeps the channel open.
            let _ = due.changed().await;
        }
    }
}
