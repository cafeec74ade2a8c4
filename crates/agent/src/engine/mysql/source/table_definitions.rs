//! Writes the source's table definitions into the log (I31).
//!
//! Readers follow the DDL from the last such record. A new one is written for each epoch, when DDL leaves a definition in
//! doubt, when a reader has noticed unlogged DDL, and often enough that retention keeps one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_mysql_backend::feed::snapshot::export::Export;
use plimsoll_mysql_backend::feed::{Tracked, add_known_labels, to_records};
use plimsoll_mysql_backend::snapshot::{Contents, Error, Later, Snapshot};
use plimsoll_mysql_backend::snapshot_position;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_replication::stamp;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use wal::{Body, Lsn, TransactionClass};

use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::session::check_server;
use crate::engine::mysql::snapshot::SnapshotParts;
use crate::engine::mysql::snapshot::copy::in_log;
use crate::engine::mysql::snapshot::position::{logged, reading_session};
use crate::engine::thread::on_own_thread;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The pause after reading the definitions is this many times what that took. It is shorter if a reader asks.
const PAUSE_FACTOR: u32 = 20;
const ASKED_PAUSE_FACTOR: u32 = 2;
/// The pauses after failed attempts grow to this.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// After a failover, the clients that come back go first.
const TAKEOVER_PAUSE: Duration = Duration::from_secs(3);
/// Between the parts of one reading, so that commits get in between.
const PART_PAUSE: Duration = Duration::from_millis(20);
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
        self.record().take()
    }

    fn record(&self) -> MutexGuard<'_, Option<Body>> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_full(&self) -> bool {
        self.record().is_some()
    }
}

pub(super) struct Recorder {
    parts: SnapshotParts,
    server: ServerConfig,
    outbox: Outbox,
    is_asked: Arc<AtomicBool>,
}

/// The last reading of the definitions.
struct Recorded {
    lsn: Lsn,
    bytes: u64,
    tracked: Tracked,
    took: Duration,
}

impl Recorder {
    pub fn new(parts: &MysqlParts, server: &ServerConfig, outbox: Outbox) -> Recorder {
        // It never takes one of the admin port's few slots.
        let server = ServerConfig { fallback_port: None, ..server.clone() };
        let is_asked = Arc::clone(&parts.questions.wants_record);
        Recorder { parts: parts.snapshot(), server, outbox, is_asked }
    }

    /// As [`Recorder::run`], once the server takes writes.
    pub async fn run_in_service(self) -> Result<(), plimsoll_node::Error> {
        let mut state = self.parts.shared.watch();
        let is_serving = state.wait_for(|state| state.serving).await.is_ok();
        if self.parts.log.reader().epochs().len() > 1 {
            sleep(TAKEOVER_PAUSE).await;
        }
        if is_serving {
            self.run().await;
        }
        Ok(())
    }

    /// Runs until it is dropped. It has a thread of its own, since commits pass through the role's.
    pub async fn run(self) {
        let stop = CancellationToken::new();
        let _stop = stop.clone().drop_guard();
        let recording = Box::pin(self.keep_recording());
        let thread = on_own_thread(async move {
            stop.run_until_cancelled(recording).await;
            Ok(())
        });
        if let Ok(Err(error)) = thread.await {
            tracing::info!(error = causes(&error), "cannot record the table definitions yet");
        }
    }

    async fn keep_recording(self) {
        let mut retry = Backoff::new(CHECK_EVERY, RETRY_MAX);
        loop {
            let began = Instant::now();
            let recorded = Box::pin(self.record()).await;
            let took = began.elapsed();
            let outdated = async { self.until_outdated(recorded?).await };
            match Box::pin(outdated).await {
                Ok(()) => retry.reset(),
                Err(error) => {
                    let error = causes(&error);
                    tracing::info!(error, "cannot record the table definitions yet");
                    sleep(retry.pause().max(took)).await;
                }
            }
        }
    }

    async fn record(&self) -> Result<Recorded, Error> {
        self.is_asked.store(false, Ordering::Relaxed);
        let lsn = logged(&self.parts).await?;
        let held = Arc::new(lsn);
        self.parts.shared.reads_from.send_replace(Arc::downgrade(&held));
        let gone = || Error::Unavailable("the log's last record was removed".to_owned());
        let timestamp = self.parts.log.reader().record_at(lsn)?.ok_or_else(gone)?.timestamp;
        let began = Instant::now();
        let mut session = reading_session(&self.server).await?;
        check_server(&mut session, &self.parts.log).await?;
        snapshot_position::begin(&mut session).await?;
        let mut snapshot = Snapshot::begin(session, &self.server).await?;
        let catalog = Box::pin(snapshot.catalog(Contents::ChangingTables)).await?;
        let mut export = Export::describe(snapshot.outside(), &catalog, (lsn, timestamp)).await?;
        drop((snapshot, catalog));
        let took = began.elapsed();
        export.read_until = Some(logged(&self.parts).await?);
        let (tracked, records) = in_log(&self.parts, move |log| {
            let later = Later::read(log, lsn, false)?;
            for table in &mut export.tables {
                table.changing = later.may_redefine(&table.database, &table.name);
                table.columns = Vec::new();
            }
            add_known_labels(log, &mut export);
            Ok((Tracked::new(export.clone()), to_records(export)))
        })
        .await?;
        let bytes = records.iter().map(|record| stamp::size(record) as u64).sum();
        for record in records {
            self.ship(record).await;
        }
        // A feed that reaches the record follows the DDL from `lsn`.
        tokio::spawn(async move {
            sleep(CHECK_EVERY).await;
            drop(held);
        });
        Ok(Recorded { lsn, bytes, tracked, took })
    }

    async fn ship(&self, record: Body) {
        *self.outbox.record() = Some(record);
        while self.outbox.is_full() {
            // The shipper looks for it when it wakes.
            self.parts.catch_up.position_wanted.notify_one();
            sleep(PART_PAUSE).await;
        }
    }

    async fn until_outdated(
        &self,
        Recorded { lsn, bytes, mut tracked, took }: Recorded,
    ) -> Result<(), Error> {
        let segments = 1 + bytes * LOG_PER_RECORD / self.parts.config.segment_bytes;
        let (recorded_at, mut has_ddl) = (Instant::now(), true);
        loop {
            sleep(CHECK_EVERY).await;
            let log = self.parts.log.reader();
            let later = log.segments_in_memory().iter().filter(|it| it.base_lsn > lsn).count();
            // Retention saves the definitions of a spool, whose segments last only a moment.
            let is_old = self.parts.config.spool.is_none()
                && (later as u64 >= segments || log.first_lsn() > Some(lsn));
            // The shipper has seen DDL a moment before the log has it.
            let had_ddl =
                std::mem::replace(&mut has_ddl, self.outbox.0.1.swap(false, Ordering::Relaxed));
            if (had_ddl || has_ddl) && !is_old && !tracked.has_doubts() {
                let follow = move |log: &_| {
                    let followed = tracked.catch_up(log);
                    followed.map_err(|error| Error::Failed(causes(&error))).map(|()| tracked)
                };
                tracked = in_log(&self.parts, follow).await?;
            }
            let factor = match self.is_asked.load(Ordering::Relaxed) {
                true => Some(ASKED_PAUSE_FACTOR),
                false => (is_old || tracked.has_doubts()).then_some(PAUSE_FACTOR),
            };
            if factor.is_some_and(|factor| recorded_at.elapsed() >= took * factor) {
                return Ok(());
            }
        }
    }
}
