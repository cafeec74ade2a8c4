//! With quorum durability, puts the files of the source's DDL statements on disk (I25). COMMITs do not wait for that.

use std::sync::Arc;

use plimsoll_mysql::server::data_directory::DataDirectory;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_replication::report::Durability;
use tokio::sync::Notify;
use wal::{Body, TransactionClass};

use crate::engine::mysql::parts::MysqlParts;

pub(super) struct FileSync {
    due: Arc<Notify>,
}

impl FileSync {
    /// The task ends with the caller's runtime.
    pub fn start(parts: MysqlParts, server: ServerConfig) -> FileSync {
        let due = Arc::new(Notify::new());
        tokio::spawn(run(parts, server, due.clone()));
        FileSync { due }
    }

    /// The source has written `body` to its binlog, so its files are changed.
    pub fn logged(&self, body: &Body) {
        if let Body::Transaction(transaction) | Body::ChunkEnd(transaction) = body
            && matches!(transaction.class, TransactionClass::Ddl | TransactionClass::CreateSelect)
        {
            self.due.notify_one();
        }
    }
}

async fn run(parts: MysqlParts, server: ServerConfig, due: Arc<Notify>) {
    loop {
        due.notified().await;
        if parts.link.controls().durability == Durability::Local {
            continue;
        }
        let find = async {
            DataDirectory::after_ddl(&mut *parts.monitor.quick.lock(&server).await?).await
        };
        match find.await {
            Ok(Some(directory)) => directory.sync().await,
            Ok(None) => {}
            Err(error) => tracing::debug!(
                error = causes(&error),
                "the files of a DDL statement were not synced"
            ),
        }
    }
}
