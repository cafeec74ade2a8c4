//! How far a feed must get to have everything that the source has committed.

use axum::http::StatusCode;
use plimsoll_mysql_backend::feed::Question;
use plimsoll_node::explain::Code;
use wal::Lsn;

use super::request::{Refused, broken_off};
use crate::engine::mysql::definitions;
use crate::engine::mysql::parts::MysqlParts;

/// At any member. Fails if the log does not catch up with the source's binlog within seconds.
pub(crate) async fn ask_source(parts: &MysqlParts) -> Result<Lsn, Refused> {
    let ask = definitions::asker(parts);
    let answer = tokio::task::spawn_blocking(move || ask(&Question::End)).await;
    answer.map_err(|_| broken_off())?.and_then(|answer| answer.through).ok_or_else(|| {
        let text = "the source does not answer, or the log has not caught up with its binlog";
        Refused::new(StatusCode::SERVICE_UNAVAILABLE, Code::REPLICA_LATE, text)
    })
}

/// At the source's member. Waits for as long as capture takes to reach the binlog's present end.
pub(super) async fn wait_for_capture(parts: &MysqlParts) -> Lsn {
    loop {
        parts.catch_up.wait_always().await;
        // The epoch may just have ended.
        if let Some(released) = parts.shared.ack_state().released {
            return released.lsn;
        }
    }
}
