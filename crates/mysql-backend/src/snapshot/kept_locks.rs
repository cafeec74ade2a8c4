//! Ends a snapshot of an external source whose metadata locks would hold up DDL, and every query behind that.
//!
//! - Without `sql_log_bin=0`, MariaDB keeps a transaction's metadata locks at ROLLBACK TO SAVEPOINT. A watching session
//!   kills the snapshot when DDL waits for a table that it has read.
//! - A process that is frozen or cut off releases no lock, on either flavor. So a guard session waits at the server for a
//!   user-level lock of the watching session, and then kills the snapshot. Short timeouts in the snapshot's own session
//!   would also end it for a slow reader.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use plimsoll_mysql::server::{self, Flavor, Session, text};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::watchdog::{self, PERIOD};

const DEADLINE: Duration = Duration::from_secs(30);
/// With many tables, the pause is this many times what their test took.
const PAUSE_FACTOR: u32 = 10;
/// The server closes a watching session that is silent for so long.
const SILENCE_SECONDS: u32 = 10;
const GUARD_RETRY: Duration = Duration::from_secs(1);

/// Watches from the first table until it is dropped.
#[derive(Debug)]
pub(crate) struct KeptLocks {
    watch: Arc<Watch>,
    has_started: bool,
    _stop: DropGuard,
}

#[derive(Debug)]
struct Watch {
    server: ServerConfig,
    uuid: String,
    /// The snapshot's connection id.
    reader: String,
    keeps_locks: bool,
    /// Quoted.
    tables: Mutex<BTreeSet<String>>,
    ended: CancellationToken,
}

impl KeptLocks {
    /// `None` unless `reader` is at an external source.
    pub async fn watch(
        reader: &mut Session,
        server: &ServerConfig,
    ) -> Result<Option<KeptLocks>, server::Error> {
        if !reader.is_external() {
            return Ok(None);
        }
        let uuid = server::identity(reader).await?.uuid;
        // A proxy's greeting has another id.
        let id = text(&reader.row("SELECT CONNECTION_ID()").await?, 0);
        let watch = Arc::new(Watch {
            server: server.clone(),
            uuid,
            reader: id,
            keeps_locks: reader.flavor() == Flavor::Mariadb,
            tables: Mutex::default(),
            ended: CancellationToken::new(),
        });
        let _stop = watch.ended.clone().drop_guard();
        Ok(Some(KeptLocks { watch, has_started: false, _stop }))
    }

    /// Before each read of the table. Fails if nobody would notice a waiting DDL, so that the snapshot ends.
    pub async fn add(
        &mut self,
        reader: &mut Session,
        quoted_table: &str,
    ) -> Result<(), server::Error> {
        if self.watch.ended.is_cancelled() {
            let why = std::io::Error::other("the snapshot was ended to release its table locks");
            return Err(server::Error::Lost { source: Box::new(why.into()) });
        }
        if !self.has_started {
            match self.watch.open().await {
                Ok(session) => {
                    // If the server has restarted meanwhile, the reader's id is another session's.
                    reader.execute("DO 1").await?;
                    tokio::spawn(Box::pin(Arc::clone(&self.watch).run(session)));
                }
                Err(error) if self.watch.keeps_locks => return Err(error),
                Err(error) => note(&error),
            }
            self.has_started = true;
        }
        let mut tables = self.watch.tables.lock().unwrap_or_else(PoisonError::into_inner);
        tables.insert(quoted_table.to_owned());
        Ok(())
    }
}

impl Watch {
    async fn open(&self) -> Result<Session, server::Error> {
        Box::pin(watchdog::at(&self.server, Some(&self.uuid), DEADLINE)).await
    }

    async fn run(self: Arc<Watch>, mut session: Session) {
        let lock = format!("'plimsoll.snapshot.{}'", self.reader);
        let take = format!(
            "SET wait_timeout={SILENCE_SECONDS}, net_write_timeout={SILENCE_SECONDS};DO GET_LOCK({lock},0)"
        );
        // Galera has no user-level locks.
        let has_lock = session.execute(take).await.inspect_err(note).is_ok();
        let watching = async {
            if let Err(error) = self.give_way(&mut session).await {
                note(&error);
            }
            self.ended.cancel();
            // A snapshot that is complete closes its session before the guard kills it.
            sleep(PERIOD).await;
            session.close().await;
        };
        let guarding = async {
            while has_lock && !self.ended.is_cancelled() && self.guard(&lock).await.is_err() {
                sleep(GUARD_RETRY).await;
            }
        };
        tokio::join!(Box::pin(watching), Box::pin(guarding));
    }

    /// Kills the snapshot once the watching session has ended.
    async fn guard(&self, lock: &str) -> Result<(), server::Error> {
        let (mut session, reader) = (self.open().await?, &self.reader);
        // After a restart of the server the lock is free, and the id is another session's.
        let sql = format!(
            "SET @reader=IF(IS_USED_LOCK({lock}),{reader},0);\
             SET @reader=IF(GET_LOCK({lock},31536000),@reader,0);KILL CONNECTION @reader"
        );
        let killed = session.execute_unbounded(sql).await;
        session.close().await;
        killed.map(drop)
    }

    async fn give_way(&self, session: &mut Session) -> Result<(), server::Error> {
        let mut due = Instant::now();
        while self.ended.run_until_cancelled(sleep(PERIOD)).await.is_some() {
            let began = Instant::now();
            if !self.keeps_locks || began < due {
                session.execute("DO 1").await?;
                continue;
            }
            let tables =
                Vec::from_iter(self.tables.lock().unwrap_or_else(PoisonError::into_inner).clone());
            if !tables.is_empty() && watchdog::is_awaited(session, &tables).await? {
                tracing::info!(
                    "ending a snapshot, because another session waits for a table that it has read"
                );
                return session.execute(format!("KILL CONNECTION {}", self.reader)).await.map(drop);
            }
            due = Instant::now() + began.elapsed() * PAUSE_FACTOR;
        }
        Ok(())
    }
}

fn note(error: &server::Error) {
    tracing::info!(error = causes(error), "cannot watch the snapshot's locks");
}
