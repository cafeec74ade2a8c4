//! `from=` with a GTID set or `FILE:POS`.

use axum::http::StatusCode;
use plimsoll_mysql_backend::feed::binlog_start::BinlogStart;
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::{Code, Coded, of_log};
use wal::Lsn;

use super::end::ask_source;
use super::request::{Refused, broken_off};
use crate::engine::mysql::parts::MysqlParts;

/// The committed record after which the feed begins.
pub(super) async fn find(parts: &MysqlParts, start: &BinlogStart) -> Result<Lsn, Refused> {
    let lsn = match search(parts, start).await? {
        Ok(lsn) => lsn,
        Err(_) => {
            // This member may only be behind.
            ask_source(parts).await?;
            let found = search(parts, start).await?;
            found.map_err(|why| Refused::new(StatusCode::GONE, why.code, why.text))?
        }
    };
    let visible = parts.log.progress().borrow().visible;
    Some(lsn).filter(|lsn| Some(*lsn) <= visible).ok_or_else(|| {
        let text = "the transaction at this position is not committed yet";
        Refused::new(StatusCode::SERVICE_UNAVAILABLE, Code::REPLICA_LATE, text)
    })
}

async fn search(parts: &MysqlParts, start: &BinlogStart) -> Result<Result<Lsn, Coded>, Refused> {
    let (log, start) = (parts.log.reader().clone(), start.clone());
    let found = tokio::task::spawn_blocking(move || start.find(&log)).await;
    found.map_err(|_| broken_off())?.map_err(|error| {
        Refused::new(StatusCode::INTERNAL_SERVER_ERROR, of_log(&error), causes(&error))
    })
}
