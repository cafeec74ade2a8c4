//! A switchover from an external source. We cannot stop its writes, so it is refused unless they have stopped.

use std::time::Duration;

use plimsoll_mysql::provider;
use plimsoll_mysql::server::external::expect_server;
use plimsoll_mysql::server::{self, Session};
use plimsoll_node::Error;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;
use tokio::time::{Instant, sleep};
use wal::Body;

use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::session::CONNECT;
use crate::source::progress::Progress;
use crate::source::switchover::Writes;

/// `plimsoll cutover` has waited longer before it asks.
const QUIET_MIN: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

/// For each record of an external source.
pub(super) fn note_write(parts: &MysqlParts, body: &Body) {
    let is_write = match body {
        Body::Transaction(one) => !provider::is_transaction(&one.events),
        Body::Chunk(_) | Body::ChunkEnd(_) => true,
        _ => false,
    };
    if is_write {
        parts.shared.ack_state().client_write = Some(Instant::now());
    }
}

pub(super) struct StoppedWrites {
    pub parts: MysqlParts,
    pub server: ServerConfig,
    /// The epoch's server.
    pub uuid: String,
    pub progress: Progress,
}

impl StoppedWrites {
    fn is_quiet(&self) -> bool {
        self.parts.shared.ack_state().client_write.is_some_and(|at| at.elapsed() >= QUIET_MIN)
    }
}

impl Writes for StoppedWrites {
    const NOT_CLOSED: &str = "its writes have not stopped";

    async fn close(&self) -> Result<(), Error> {
        let mut session = Session::open(&self.server, CONNECT).await?;
        expect_server(&mut session, &self.uuid).await?;
        let end = server::binlog_end(&mut session).await?;
        session.close().await;
        self.progress.released(&end).await?;
        if self.is_quiet() {
            Ok(())
        } else {
            Err(Error::retry(Code::CUTOVER, "a transaction has just arrived"))
        }
    }

    async fn reopened(&self) {
        while self.is_quiet() {
            sleep(POLL).await;
        }
    }

    async fn open_again(&self) {}
}
