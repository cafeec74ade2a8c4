//! The sessions that read pages. They are opened when needed, and closed when this is dropped.

use std::sync::atomic::Ordering;
use std::time::Duration;

use plimsoll_mysql::server::{self, Flavor, Session};
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::config::ServerConfig;
use tokio::task::JoinSet;

use super::window::Lookup;

/// For a login or a statement. The server ends a lookup long before.
const DEADLINE: Duration = Duration::from_secs(10);

/// READ UNCOMMITTED takes no row locks, reads no undo pages and does not hold back purge.
const READ_ONLY: &str = "SET SESSION TRANSACTION ISOLATION LEVEL READ UNCOMMITTED, READ ONLY";
/// For lookups: no index dives, which would visit each page twice, and limits against a plan that scans.
const MYSQL_LIMITS: &str =
    "SET eq_range_index_dive_limit=1, max_execution_time=1000, max_join_size=10000";
const MARIADB_LIMITS: &str =
    "SET eq_range_index_dive_limit=1, max_statement_time=1, query_cache_type=OFF";
/// MariaDB compares `max_join_size` with a cost, which lets scans through. Over this limit it returns no row.
const MARIADB_SUFFIX: &str = " LIMIT ROWS EXAMINED 1000";

/// Opens a session that can only read, and gives up on a metadata lock after a second.
pub async fn connect(server: &ServerConfig) -> Result<Session, server::Error> {
    let mut session = Session::open(server, DEADLINE).await?;
    session.execute(format!("{READ_ONLY}; SET lock_wait_timeout=1")).await?;
    Ok(session)
}

/// A pool that runs one lookup per session.
pub struct Sessions {
    server: ServerConfig,
    limit: usize,
    idle: Vec<Session>,
    busy: JoinSet<Result<Session, server::Error>>,
    /// A lookup was started since the last call of `trim`.
    used: bool,
}

impl Sessions {
    pub fn new(server: &ServerConfig) -> Sessions {
        Sessions {
            server: server.clone(),
            limit: 0,
            idle: Vec::new(),
            busy: JoinSet::new(),
            used: false,
        }
    }

    /// The number of sessions that are open or being opened.
    pub fn count(&self) -> usize {
        self.idle.len() + self.busy.len()
    }

    /// Sets how many there may be, and closes idle ones beyond that. Closes all idle ones if there was no lookup
    /// since the last call, as when the applier is blocked.
    pub fn trim(&mut self, limit: usize) {
        self.limit = limit;
        let kept = if std::mem::take(&mut self.used) { limit } else { 0 };
        self.idle.truncate(kept.saturating_sub(self.busy.len()));
    }

    pub fn has_room(&self) -> bool {
        self.busy.len() < self.limit
    }

    pub fn start(&mut self, lookup: Lookup) {
        self.used = true;
        let idle = self.idle.pop().ok_or_else(|| self.server.clone());
        self.busy.spawn(async move {
            let mut session = match idle {
                Ok(session) => session,
                Err(server) => Box::pin(connect_for_lookups(&server)).await?,
            };
            look_up(&mut session, &lookup).await?;
            Ok(session)
        });
    }

    /// Waits until a lookup has ended; forever if none runs. Cancel-safe.
    pub async fn finished(&mut self) -> Result<(), server::Error> {
        match self.busy.join_next().await {
            Some(Ok(session)) => self.idle.push(session?),
            Some(Err(_)) => {}
            None => std::future::pending().await,
        }
        Ok(())
    }
}

async fn connect_for_lookups(server: &ServerConfig) -> Result<Session, server::Error> {
    let mut session = connect(server).await?;
    let limits = match session.flavor() {
        Flavor::Mysql => MYSQL_LIMITS,
        Flavor::Mariadb => MARIADB_LIMITS,
    };
    session.execute(limits).await?;
    Ok(session)
}

/// Fails only if the session is lost. If the server refuses the statement, the index is left out.
async fn look_up(session: &mut Session, lookup: &Lookup) -> Result<(), server::Error> {
    let Lookup { index, conditions, .. } = lookup;
    if index.failed.load(Ordering::Relaxed) {
        return Ok(());
    }
    let suffix = if session.flavor() == Flavor::Mariadb { MARIADB_SUFFIX } else { "" };
    let (source, conditions) = (&index.source, conditions.join(" OR "));
    let sql = format!("SELECT COUNT(*) FROM {source} WHERE {conditions}{suffix}");
    let reason = match session.value(sql).await {
        Ok(Some(_)) => return Ok(()),
        Ok(None) => "too many rows examined".to_owned(),
        Err(error) => match error.number() {
            // Only the number: the message may quote row values.
            Some(number) if error.class() != ErrorClass::Reconnect => format!("error {number}"),
            _ => return Err(error),
        },
    };
    if !index.failed.swap(true, Ordering::Relaxed) {
        tracing::debug!(index = source, reason, "page prefetch leaves out an index");
    }
    Ok(())
}
