//! Ends a snapshot of an external MariaDB source when DDL waits for a table that it has read.
//!
//! Without `sql_log_bin=0`, MariaDB keeps a transaction's metadata locks at ROLLBACK TO SAVEPOINT. The DDL would wait for
//! the whole snapshot, and every writer of that table behind it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use plimsoll_mysql::server::{self, Flavor, Session};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::watchdog::{self, PERIOD};

const DEADLINE: Duration = Duration::from_secs(30);
/// With many tables, the pause is this many times what their test took.
const PAUSE_FACTOR: u32 = 10;

/// Watches until it is dropped.
#[derive(Debug)]
pub(crate) struct KeptLocks {
    /// Quoted.
    tables: Arc<Mutex<BTreeSet<String>>>,
    unwatched: Arc<AtomicBool>,
    _stop: DropGuard,
}

impl KeptLocks {
    /// `None` if `reader` releases its locks by itself.
    pub async fn watch(
        reader: &mut Session,
        server: &ServerConfig,
    ) -> Result<Option<KeptLocks>, server::Error> {
        if !reader.is_external() || reader.flavor() != Flavor::Mariadb {
            return Ok(None);
        }
        let (uuid, id) = (server::identity(reader).await?.uuid, reader.id());
        let mut session = watchdog::at(server, Some(&uuid), DEADLINE).await?;
        let (tables, stop) = (Arc::<Mutex<_>>::default(), CancellationToken::new());
        let unwatched = Arc::<AtomicBool>::default();
        let (held, stopped) = (Arc::clone(&tables), stop.clone());
        let (server, blind) = (server.clone(), Arc::clone(&unwatched));
        tokio::spawn(async move {
            while let Err(error) = give_way(&mut session, id, &held, &stopped).await {
                tracing::info!(error = causes(&error), "cannot watch the snapshot's locks");
                while !stopped.is_cancelled() {
                    let opened = watchdog::at(&server, Some(&uuid), DEADLINE).await;
                    blind.store(opened.is_err(), Ordering::Relaxed);
                    if let Ok(opened) = opened {
                        session = opened;
                        break;
                    }
                    sleep(PERIOD).await;
                }
            }
            session.close().await;
        });
        Ok(Some(KeptLocks { tables, unwatched, _stop: stop.drop_guard() }))
    }

    /// Before each read of the table. Fails while nobody would notice a waiting DDL, so that the snapshot ends.
    pub fn add(&self, quoted_table: &str) -> Result<(), server::Error> {
        if self.unwatched.load(Ordering::Relaxed) {
            let found = "the server refuses a further connection".to_owned();
            return Err(server::Error::Answer { what: "watching the snapshot's locks", found });
        }
        self.tables.lock().unwrap_or_else(PoisonError::into_inner).insert(quoted_table.to_owned());
        Ok(())
    }
}

async fn give_way(
    session: &mut Session,
    reader: u32,
    held: &Mutex<BTreeSet<String>>,
    stop: &CancellationToken,
) -> Result<(), server::Error> {
    let mut pause = PERIOD;
    while stop.run_until_cancelled(sleep(pause)).await.is_some() {
        let tables = Vec::from_iter(held.lock().unwrap_or_else(PoisonError::into_inner).clone());
        let began = Instant::now();
        if !tables.is_empty() && watchdog::is_awaited(session, &tables).await? {
            tracing::info!(
                "ending a snapshot, because another session waits for a table that it has read"
            );
            return session.execute(format!("KILL CONNECTION {reader}")).await.map(drop);
        }
        pause = PERIOD.max(began.elapsed() * PAUSE_FACTOR);
    }
    Ok(())
}
