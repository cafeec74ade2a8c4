//! The prefetch task: watches the server while the applier is behind, and reads ahead while that helps.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use plimsoll_mysql::changes::{Change, Changes};
use plimsoll_mysql::server::{self, Session, text};
use plimsoll_node::config::ServerConfig;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::catalog::Catalog;
use super::demand::{self, Sample};
use super::keys::{self, Key};
use super::sessions::{self, Sessions};
use super::window::Window;
use super::{Backlog, Upcoming};
use crate::apply::execute::connections;

/// A shorter backlog is not worth a login. Also the time between the first two samples.
const DELAY: Duration = Duration::from_millis(50);
/// Between later samples. One costs the server about a millisecond.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// All sessions are closed when the applier was not behind at this many samples in a row.
const CAUGHT_UP_SAMPLES: u32 = 4;
/// Prefetch stays off this long after an error, and when connections are scarce.
const PAUSE: Duration = Duration::from_secs(30);
/// Index definitions are then read again, which notices local DDL and retries indexes that failed.
const CATALOG_AGE_MAX: Duration = Duration::from_secs(60);
/// Rows decoded before the applier, which shares the thread, gets a turn.
const ROWS_PER_TURN: usize = 256;

const STATUS: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Innodb_buffer_pool_reads', \
    'Handler_write', 'Handler_update', 'Handler_delete')";
const POOL_PAGES: &str = "SELECT @@innodb_buffer_pool_size DIV @@innodb_page_size";

/// Why prefetch pauses.
#[derive(Debug, thiserror::Error)]
enum Pause {
    #[error(transparent)]
    Server(#[from] server::Error),
    #[error("too few connections are free; raise max_connections or max_user_connections")]
    Connections,
}

/// One sample of the server's state.
struct Observed {
    sample: Sample,
    pool_pages: u64,
    /// How many sessions may read pages.
    sessions: usize,
}

/// Runs until the applier's handle is dropped. `fit` is where it publishes how many items fit into the window.
pub async fn run(
    server: ServerConfig,
    mut backlog: watch::Receiver<Backlog>,
    fit: Arc<AtomicUsize>,
) {
    while backlog.wait_for(|backlog| backlog.behind).await.is_ok() {
        if timeout(DELAY, backlog.wait_for(|backlog| !backlog.behind)).await.is_ok() {
            // A replica that keeps up is behind for a moment many times a second.
            sleep(DELAY).await;
            continue;
        }
        let done = Box::pin(while_behind(&server, &mut backlog, &fit)).await;
        fit.store(0, Ordering::Relaxed);
        if let Err(error) = done {
            tracing::info!(%error, "page prefetch is paused");
            sleep(PAUSE).await;
        }
    }
}

/// Samples the server and switches reading on and off, until the applier has caught up.
async fn while_behind(
    server: &ServerConfig,
    backlog: &mut watch::Receiver<Backlog>,
    fit: &AtomicUsize,
) -> Result<(), Pause> {
    let mut session = sessions::connect(server).await?;
    let mut before = observe(&mut session, 0).await?.sample;
    let mut reader: Option<Reader> = None;
    let (mut interval, mut caught_up) = (DELAY, 0);
    while caught_up < CAUGHT_UP_SAMPLES {
        match &mut reader {
            Some(reader) => reader.run(&mut session, backlog, fit, interval).await?,
            None => sleep(interval).await,
        }
        interval = SAMPLE_INTERVAL;
        caught_up = if backlog.borrow().behind { 0 } else { caught_up + 1 };
        let own = reader.as_ref().map_or(0, |reader| reader.sessions.count() as u64);
        let Observed { sample, pool_pages, sessions } = observe(&mut session, own).await?;
        if demand::is_needed(before, sample, reader.is_some()) {
            let keys = demand::window_keys(pool_pages);
            let reader = reader.get_or_insert_with(|| {
                tracing::info!(sessions, keys, "page prefetch has started");
                // Until the first records are decoded, assume a few keys for each.
                fit.store(keys.div_ceil(8), Ordering::Relaxed);
                Reader::new(server, keys)
            });
            reader.sessions.trim(sessions);
        } else {
            fit.store(0, Ordering::Relaxed);
            reader = None;
        }
        before = sample;
    }
    session.close().await;
    Ok(())
}

/// `own` sessions are open for lookups. If there is no room for any, this session is given up too.
async fn observe(session: &mut Session, own: u64) -> Result<Observed, Pause> {
    let number = |row: &server::Row, at| text(row, at).parse::<u64>().unwrap_or(0);
    let pool_pages = number(&session.row(POOL_PAGES).await?, 0);
    let mut sample = Sample::default();
    for row in session.rows(STATUS).await? {
        match text(&row, 0).as_str() {
            "Innodb_buffer_pool_reads" => sample.reads = number(&row, 1),
            _ => sample.rows = sample.rows.saturating_add(number(&row, 1)),
        }
    }
    match connections::allowed(session, own).await? {
        0 => Err(Pause::Connections),
        sessions => Ok(Observed { sample, pool_pages, sessions }),
    }
}

/// Exists while prefetch is on.
struct Reader {
    window: Window,
    sessions: Sessions,
    catalog: Catalog,
    /// The applier's schema version when the catalog was emptied, and the time.
    catalog_of: (u64, Instant),
}

impl Reader {
    fn new(server: &ServerConfig, keys: usize) -> Reader {
        Reader {
            window: Window::new(keys),
            sessions: Sessions::new(server),
            catalog: Catalog::default(),
            catalog_of: (0, Instant::now()),
        }
    }

    /// Keeps the window full and the sessions busy for `time`.
    async fn run(
        &mut self,
        session: &mut Session,
        backlog: &mut watch::Receiver<Backlog>,
        fit: &AtomicUsize,
        time: Duration,
    ) -> Result<(), server::Error> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            while Instant::now() < until {
                let next = self.next_record(&backlog.borrow_and_update());
                let Some(record) = next else { break };
                let keys = self.keys(session, &record).await?;
                self.window.add(record.lsn, keys);
                tokio::task::consume_budget().await;
            }
            if let Some(records) = self.window.records_that_fit() {
                fit.store(records, Ordering::Relaxed);
            }
            while self.sessions.has_room()
                && let Some(lookup) = self.window.next_lookup()
            {
                self.sessions.start(lookup);
            }
            tokio::select! {
                Ok(()) = backlog.changed() => {}
                finished = self.sessions.finished() => finished?,
                () = sleep_until(until) => {}
            }
        }
        Ok(())
    }

    /// Follows the applier, and returns the next record if the window has room for it.
    fn next_record(&mut self, backlog: &Backlog) -> Option<Arc<Upcoming>> {
        self.window.advance(backlog.applying?);
        let (version, since) = self.catalog_of;
        if version != backlog.schema_version || since.elapsed() > CATALOG_AGE_MAX {
            self.catalog = Catalog::default();
            self.catalog_of = (backlog.schema_version, Instant::now());
        }
        let next = backlog.items.partition_point(|item| Some(item.lsn) <= self.window.last());
        backlog.items.get(next).filter(|_| self.window.has_room()).cloned()
    }

    /// The index entries that a record touches. Events that cannot be decoded are the applier's to report.
    async fn keys(
        &mut self,
        session: &mut Session,
        record: &Upcoming,
    ) -> Result<Vec<Key>, server::Error> {
        let events = record.events.clone().into_iter().map(Ok);
        let mut keys = Vec::new();
        for (count, change) in (1..).zip(Changes::in_pieces(record.dialect, events).verbatim()) {
            let Ok(Change::Row(change)) = change else { break };
            let table = &change.table;
            let indexes = self.catalog.indexes(session, &table.database, &table.name).await?;
            keys::of_change(&change, &indexes, &mut keys);
            if keys.len() >= self.window.record_keys_max() {
                break;
            }
            if count % ROWS_PER_TURN == 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok(keys)
    }
}
