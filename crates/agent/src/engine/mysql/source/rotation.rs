//! Rotates the source's binlog before `max_binlog_size` if retention needs that. It deletes a binlog port's files whole,
//! so one file must be a small part of what the limits allow.

use std::time::Duration;

use plimsoll_mysql::server;
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::{Keep, ServerConfig};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use wal::{BinlogPosition, Body, Lsn};

use crate::engine::mysql::locks::yielding_session;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::session::BINLOG_STATUS_WAIT;
use crate::source::progress::Progress;
use crate::storage::retention::deletes_whole_files;

const FILES_PER_LOG: u32 = 4;
const CHECK_EVERY: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct Rotation {
    bytes_max: Option<u64>,
    age_max: Option<Duration>,
    /// The end of a file's first transaction over the limit. A fast source cannot wait for the next check.
    full: watch::Sender<Option<BinlogPosition>>,
}

impl Rotation {
    pub fn new(parts: &MysqlParts) -> Rotation {
        let keep =
            if deletes_whole_files(&parts.config) { parts.config.keep } else { Keep::default() };
        Rotation {
            bytes_max: keep.bytes.map(|bytes| bytes / u64::from(FILES_PER_LOG)),
            age_max: keep.age.map(|age| age / FILES_PER_LOG),
            full: watch::Sender::default(),
        }
    }

    /// For each record that is shipped.
    pub fn logged(&self, body: &Body) {
        if let Body::Transaction(one) | Body::ChunkEnd(one) = body
            && self.is_too_large(one.end.offset)
            && self.full.borrow().as_ref().is_none_or(|full| full.file != one.end.file)
        {
            self.full.send_replace(Some(one.end.clone()));
        }
    }

    fn is_too_large(&self, bytes: u64) -> bool {
        self.bytes_max.is_some_and(|max| bytes > max)
    }

    /// For one epoch.
    pub async fn run(
        self,
        parts: MysqlParts,
        server: ServerConfig,
        progress: Progress,
    ) -> Result<(), Error> {
        let (mut full, mut file) = (self.full.subscribe(), (Lsn::FIRST, Instant::now()));
        while self.bytes_max.is_some() || self.age_max.is_some() {
            let end = match timeout(CHECK_EVERY, full.changed()).await {
                Ok(_) => full.borrow_and_update().clone(),
                Err(_) => self.due(&parts, &mut file).await,
            };
            // In observe mode, only the server's own limit applies. A rotation waits for COMMITs that lack a quorum.
            if let Some(end) = end.filter(|_| parts.shared.acknowledges())
                && progress.released(&end).await.is_ok()
                && let Err(error) = rotate(&server, &end).await
            {
                tracing::info!(error = causes(&error), "cannot rotate the binlog early");
            }
        }
        Ok(())
    }

    /// The end of the current file, if it should be rotated. `file` is its first record, and since when it is known.
    async fn due(&self, parts: &MysqlParts, file: &mut (Lsn, Instant)) -> Option<BinlogPosition> {
        let context = parts.log.current_state().await.ok()?.context?;
        if context.format_lsn != file.0 {
            *file = (context.format_lsn, Instant::now());
        }
        // Heartbeats take room too. A file within one segment holds nothing back.
        let later =
            parts.log.reader().segments_in_memory().into_iter().filter(|one| one.base_lsn > file.0);
        let logged: u64 = later.map(|segment| segment.bytes).sum();
        let is_old = logged > 0 && self.age_max.is_some_and(|max| file.1.elapsed() > max);
        (is_old || self.is_too_large(logged.max(context.position.offset)))
            .then_some(context.position)
    }
}

async fn rotate(server: &ServerConfig, end: &BinlogPosition) -> Result<(), server::Error> {
    let mut session = yielding_session(server).await?;
    session.set_deadline(BINLOG_STATUS_WAIT);
    // In a backlog, the server is in a later file.
    if server::binlog_end(&mut session).await?.file == end.file {
        session.execute("FLUSH NO_WRITE_TO_BINLOG BINARY LOGS").await?;
    }
    session.close().await;
    Ok(())
}
