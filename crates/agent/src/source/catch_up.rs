//! Waits until the log has everything that the source's server has committed.
//!
//! Under protection a COMMIT returns only after that, so there is nothing to wait for. Otherwise tokens
//! and strong reads wait here instead of the COMMIT. Concurrent callers share one query to the server.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use tokio::sync::{Notify, mpsc, watch};

use super::acknowledge::{FromStamper, reaches};
use super::enable_writes::Reached;
use crate::Error;
use crate::replica::role::CONNECT;
use crate::state::shared::Shared;

/// After a failed query.
const RETRY: Duration = Duration::from_millis(100);
/// A session that nobody needed for so long is closed.
const IDLE: Duration = Duration::from_secs(10);

/// Requests are numbered; `done` is the last one that was served.
#[derive(Clone)]
pub(crate) struct CatchUp {
    shared: Shared,
    asked: watch::Sender<u64>,
    done: watch::Sender<u64>,
    position_wanted: Arc<Notify>,
}

impl CatchUp {
    pub fn new(shared: Shared) -> CatchUp {
        let (asked, done, position_wanted) = Default::default();
        CatchUp { shared, asked, done, position_wanted }
    }

    /// Returns when every COMMIT that returned before this call is committed in the log. Without a
    /// quorum that is never: callers set a timeout. Cancel-safe.
    pub async fn wait(&self) {
        if self.shared.server_may_be_ahead() {
            self.wait_always().await;
        }
    }

    /// As [`CatchUp::wait`], but asks the server even under protection.
    pub async fn wait_always(&self) {
        let mut number = 0;
        self.asked.send_modify(|asked| {
            *asked += 1;
            number = *asked;
        });
        // `self` holds the sender, so this cannot fail.
        let _ = self.done.subscribe().wait_for(|done| *done >= number).await;
    }

    /// Returns when the shipper should publish how far it has read the binlog.
    pub async fn position_wanted(&self) {
        self.position_wanted.notified().await;
    }

    /// Serves requests until the epoch ends.
    pub async fn serve(
        self,
        server: ServerConfig,
        reached: watch::Sender<Reached>,
        counter: mpsc::Sender<FromStamper>,
    ) -> Result<(), Error> {
        let (mut asked, mut session) = (self.asked.subscribe(), None);
        loop {
            let number = *asked.borrow_and_update();
            if number == *self.done.borrow() {
                if tokio::time::timeout(IDLE, asked.changed()).await.is_err() {
                    session = None;
                }
                continue;
            }
            let end = match binlog_end(&server, &mut session).await {
                Ok(end) => end,
                Err(error) => {
                    tracing::debug!(error = causes(&error), "cannot read the binlog position");
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
            };
            let mut read = reached.subscribe();
            self.position_wanted.notify_one();
            let found = read.wait_for(|read| read.as_ref().is_some_and(|(at, _)| *at >= end));
            let found = found.await.ok().and_then(|found| found.clone());
            let (_, lsn) = found.ok_or(Error::RoleTask)?;
            reaches(&counter, FromStamper::WhenReleased, lsn).await?;
            self.done.send_replace(number);
        }
    }
}

async fn binlog_end(
    server: &ServerConfig,
    kept: &mut Option<Session>,
) -> Result<wal::BinlogPosition, server::Error> {
    let mut session = match kept.take() {
        Some(session) => session,
        None => Session::connect(server, CONNECT).await?,
    };
    let end = server::binlog_end(&mut session).await?;
    *kept = Some(session);
    Ok(end)
}
