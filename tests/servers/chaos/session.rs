//! A client's session at the router, made again whenever it is lost.

use std::time::{Duration, Instant};

use mysql_async::prelude::{FromRow, Queryable};
use mysql_async::{Conn, Error, OptsBuilder};
use tokio::sync::watch;

use crate::support::pace::Pace;
use crate::support::playground::Router;
use crate::support::sql;

/// After an error.
const PAUSE: Duration = Duration::from_millis(20);
/// Rolled back, says the server or the router: it certainly did not happen.
const UNDONE: &str = "40001";

pub struct Session {
    to: OptsBuilder,
    conn: Option<Conn>,
    stop: watch::Receiver<bool>,
    start: Instant,
    pace: Pace,
}

impl Session {
    /// All sessions of a run have the same `start`.
    pub fn new(
        router: &Router,
        stop: watch::Receiver<bool>,
        start: Instant,
        pace: Pace,
    ) -> Session {
        let to = sql::options(&router.host, router.port, &router.user, &router.password);
        Session { to, conn: None, stop, start, pace }
    }

    /// A client calls this before each of its operations.
    pub async fn pause(&self) {
        self.pace.pause().await;
    }

    /// Whether the client is to end.
    pub fn stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// On a clock that all sessions share.
    pub fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Runs a statement. The next one after an error has another connection, so that no transaction is left open.
    pub async fn run<T: FromRow + Send + 'static>(&mut self, sql: &str) -> Result<Vec<T>, Error> {
        let mut conn = match self.conn.take() {
            Some(conn) => conn,
            None => match sql::open(self.to.clone()).await {
                Ok(conn) => conn,
                Err(error) => {
                    tokio::time::sleep(PAUSE).await;
                    return Err(Error::Other(error.to_string().into()));
                }
            },
        };
        match conn.query(sql).await {
            Ok(rows) => {
                self.conn = Some(conn);
                Ok(rows)
            }
            Err(error) => {
                drop(conn);
                tokio::time::sleep(PAUSE).await;
                Err(error)
            }
        }
    }
}

/// Whether the statement, or the transaction that it ended, certainly did not happen.
pub fn is_undone(error: &Error) -> bool {
    matches!(error, Error::Server(error) if error.state == UNDONE)
}
