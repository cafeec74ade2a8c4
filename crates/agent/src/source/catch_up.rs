//! Serves [`CatchUp`] requests: reads the end of the binlog, and waits until that is acknowledged.

use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use tokio::sync::{mpsc, watch};

use super::acknowledge::{FromStamper, reaches};
use super::enable_writes::Reached;
use crate::error::Error;
use crate::mysql::session::CONNECT;
use crate::state::CatchUp;

/// After a failed query.
const RETRY: Duration = Duration::from_millis(100);
/// A session that nobody needed for so long is closed.
const IDLE: Duration = Duration::from_secs(10);

/// Serves requests until the epoch ends.
pub(super) async fn serve(
    requests: CatchUp,
    server: ServerConfig,
    reached: watch::Sender<Reached>,
    counter: mpsc::Sender<FromStamper>,
) -> Result<(), Error> {
    let (mut asked, mut session) = (requests.asked.subscribe(), None);
    loop {
        let number = *asked.borrow_and_update();
        if number == *requests.done.borrow() {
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
        requests.position_wanted.notify_one();
        let found = read.wait_for(|read| read.as_ref().is_some_and(|(at, _)| *at >= end));
        let found = found.await.ok().and_then(|found| found.clone());
        let (_, lsn) = found.ok_or(Error::RoleTask)?;
        reaches(&counter, FromStamper::WhenReleased, lsn).await?;
        requests.done.send_replace(number);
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
