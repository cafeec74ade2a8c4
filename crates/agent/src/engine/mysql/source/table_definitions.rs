//! Writes an external source's table definitions into the log, if its binlog has no column names (I31).
//!
//! Readers follow the DDL from the last such record. A new one is written for each epoch, when DDL leaves a definition in
//! doubt, and often enough that retention keeps one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use plimsoll_mysql_backend::feed::Tracked;
use plimsoll_mysql_backend::feed::snapshot::export::{Export, logs_column_names};
use plimsoll_mysql_backend::snapshot::{Contents, Error, Later, Snapshot};
use plimsoll_mysql_backend::{schema, snapshot_position};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_replication::stamp;
use tokio::time::{Instant, sleep};
use wal::{Body, Lsn, TransactionClass};

use crate::engine::mysql::session::check_server;
use crate::engine::mysql::snapshot::SnapshotParts;
use crate::engine::mysql::snapshot::copy::in_log;
use crate::engine::mysql::snapshot::position::{logged, reading_session};

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The pause after reading the definitions is this many times what that took.
const PAUSE_FACTOR: u32 = 20;
/// Periodic records take at most one part in so many of the log.
const LOG_PER_RECORD: u64 = 20;

/// Shared with the shipper.
#[derive(Clone, Default)]
pub(super) struct Outbox(Arc<(Mutex<Option<Body>>, AtomicBool)>);

impl Outbox {
    /// For each record that is shipped.
    pub fn logged(&self, body: &Body) {
        if let Body::Transaction(one) | Body::ChunkEnd(one) = body
            && matches!(one.class, TransactionClass::Ddl | TransactionClass::CreateSelect)
        {
            self.0.1.store(true, Ordering::Relaxed);
        }
    }

    /// The record to ship, if there is one.
    pub fn take(&self) -> Option<Body> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

pub(super) struct Recorder {
    pub parts: SnapshotParts,
    pub server: ServerConfig,
    pub outbox: Outbox,
}

/// The last reading of the definitions.
struct Recorded {
    lsn: Lsn,
    bytes: u64,
    /// `None` if the binlog has names.
    tracked: Option<Tracked>,
}

impl Recorder {
    /// Runs until it is dropped.
    pub async fn run(self) {
        loop {
            let began = Instant::now();
            let recorded = Box::pin(self.record()).await;
            sleep(CHECK_EVERY.max(began.elapsed() * PAUSE_FACTOR)).await;
            let outdated = async { self.until_outdated(recorded?).await };
            if let Err(error) = outdated.await {
                tracing::info!(error = causes(&error), "cannot record the table definitions yet");
            }
        }
    }

    async fn record(&self) -> Result<Recorded, Error> {
        let mut session = reading_session(&self.server).await?;
        check_server(&mut session, &self.parts.log).await?;
        if logs_column_names(&mut session).await? {
            let lsn = self.parts.log.reader().written().map_or(Lsn::FIRST, |last| last.lsn);
            return Ok(Recorded { lsn, bytes: 0, tracked: None });
        }
        let lsn = logged(&self.parts).await?;
        let held = Arc::new(lsn);
        self.parts.shared.reads_from.send_replace(Arc::downgrade(&held));
        let gone = || Error::Unavailable("the log's last record was removed".to_owned());
        let timestamp = self.parts.log.reader().record_at(lsn)?.ok_or_else(gone)?.timestamp;
        snapshot_position::begin(&mut session).await?;
        let mut snapshot = Snapshot::begin(session, &self.server).await?;
        let catalog = Box::pin(snapshot.catalog(Contents::ChangingTables)).await?;
        let mut export = Export::describe(snapshot.outside(), &catalog, (lsn, timestamp)).await?;
        drop(snapshot);
        export.read_until = Some(logged(&self.parts).await?);
        let (tracked, record) = in_log(&self.parts, move |log| {
            let later = Later::read(log, lsn, false)?;
            for table in &mut export.tables {
                table.changing = later.may_redefine(&table.database, &table.name);
            }
            Ok((Tracked::new(&export), schema::to_record(export)))
        })
        .await?;
        let bytes = stamp::size(&record) as u64;
        *self.outbox.0.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(record);
        // The shipper looks for it when it wakes.
        self.parts.catch_up.position_wanted.notify_one();
        // A feed that reaches the record follows the DDL from `lsn`.
        tokio::spawn(async move {
            sleep(CHECK_EVERY).await;
            drop(held);
        });
        Ok(Recorded { lsn, bytes, tracked: Some(tracked) })
    }

    async fn until_outdated(
        &self,
        Recorded { lsn, bytes, mut tracked }: Recorded,
    ) -> Result<(), Error> {
        let segments = 1 + bytes * LOG_PER_RECORD / self.parts.config.segment_bytes;
        let mut has_ddl = true;
        loop {
            let log = self.parts.log.reader();
            let later = log.segments_in_memory().iter().filter(|it| it.base_lsn > lsn).count();
            // The shipper has seen DDL a moment before the log has it.
            let had_ddl =
                std::mem::replace(&mut has_ddl, self.outbox.0.1.swap(false, Ordering::Relaxed));
            if let Some(mut known) = tracked.take_if(|_| had_ddl || has_ddl) {
                let follow = move |log: &_| {
                    known
                        .catch_up(log)
                        .map_err(|error| Error::Failed(causes(&error)))
                        .map(|()| known)
                };
                tracked = Some(in_log(&self.parts, follow).await?);
            }
            let is_deleted = log.first_lsn() > Some(lsn);
            if later as u64 >= segments
                || is_deleted
                || tracked.as_ref().is_some_and(Tracked::has_doubts)
            {
                return Ok(());
            }
            sleep(CHECK_EVERY).await;
        }
    }
}
