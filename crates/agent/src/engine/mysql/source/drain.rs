//! Drain: applies all committed transactions, with their GTIDs, to a server that is to become the source.
//!
//! This runs only after the new epoch's start, which commits the recovered tail (I2). None of that tail may be
//! applied earlier (I4).

use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::{apply, gtids};
use plimsoll_node::Error;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::Code;
use tokio::sync::{oneshot, watch};
use wal::{BinlogPosition, Lsn};

use crate::engine::mysql::locks;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::rejoin::demote::{Rejoined, rejoin};
use crate::engine::mysql::replica_binlog::logs_applied;
use crate::engine::mysql::session::CONNECT;
use crate::error;
use crate::source::progress::begun;

/// Applies up to the record `start`, the EpochStart, once that is committed.
///
/// # Errors
/// The server refuses the rows or their GTIDs.
pub(crate) async fn drain(
    parts: MysqlParts,
    server: AgentServer,
    start: Lsn,
    committed: oneshot::Receiver<()>,
) -> Result<BinlogPosition, Error> {
    begun(&parts.log, start, committed).await?;
    // For an earlier source that has not followed since, this epoch's start has decided which part of its binlog is
    // committed.
    let (_decided, decided) = watch::channel(Some(start));
    if rejoin(&parts.rejoin, &server, decided).await? != Rejoined::Unchanged {
        return Err(Error::reconnect(
            Code::UNDONE,
            "the server's binlog was reset after an undo, so a new epoch starts",
        ));
    }
    let mut session = Session::open(&server.connection, CONNECT).await?;
    let found = apply::read_checkpoint(&mut session).await?.and_then(|found| found.applied);
    let is_retry = match found {
        Some((lsn, _)) => {
            apply::is_prepared_for_promotion(&mut session, parts.log.reader(), lsn).await?
        }
        None => false,
    };
    // A long backlog would outlast the server's wait_timeout.
    session.close().await;
    // Unless the running applier has just got there, such a checkpoint is from another history.
    let is_logged = |lsn, timestamp| {
        let record = parts.log.reader().record_at(lsn).ok().flatten();
        record.is_some_and(|record| record.timestamp == timestamp)
    };
    if let Some((lsn, timestamp)) = found.filter(|&(lsn, at)| lsn >= start && !is_logged(lsn, at)) {
        let has = format!("record {lsn} of timestamp {timestamp}");
        let logged = format!("the start of an epoch at record {start}");
        return Err(apply::Error::GivenUp { has, logged }.into());
    }
    if !is_retry {
        parts.applier.take_over(&parts, &server).await.reaches(start).await?;
    }
    parts.applier.stop().await;
    let mut session = Session::open(&server.connection, CONNECT).await?;
    locks::wait_for_global_read_lock(&mut session).await?;
    // The server is still a replica: no client's COMMIT waits there, and ours must not.
    server::disable_semi_sync(&mut session).await?;
    gtids::mode::follow_source(&mut session, &server.connection).await?;
    Box::pin(apply::prepare_for_promotion(&mut session, parts.log.reader(), &server.connection))
        .await?;
    apply::add_applied_gtids(&mut session, parts.log.reader()).await?;
    let end = server::binlog_end(&mut session).await?;
    let logs = logs_applied(&parts.shared, &server);
    let local = parts.eligibility.local_write(&mut session, parts.log.reader(), logs, &end);
    if let Some(write) = local.await? {
        let problems = format!(
            "it has local writes that the log would lack ({write}). Promote another server, or keep the \
             difference with `plimsoll accept --replica {}`",
            parts.config.name
        );
        let (host, port) = (server.connection.host, server.connection.port);
        return Err(error::not_a_source(&host, port, &problems));
    }
    // After `end`, so that they reach the log and the replicas' binlogs.
    gtids::server::reserve(&mut session, &parts.rejoin.discarded.gtids().await).await?;
    session.close().await;
    tracing::info!(through = %start, position = %end, "applied the backlog");
    Ok(end)
}
