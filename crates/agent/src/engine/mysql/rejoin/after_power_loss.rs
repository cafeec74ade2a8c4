//! Whether a server that may have lost power has anything that seeding must not destroy (I20, I25).

use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql::tail::DumpRefusal;
use plimsoll_node::Error;
use plimsoll_node::config::AgentServer;
use wal::{BinlogPosition, Epoch, Lsn, Timestamp};

use super::RejoinParts;
use super::undo::give_up;
use crate::engine::mysql::capture::reader::Rest;
use crate::error;

/// `applied` is its checkpoint.
pub(super) async fn replica_may_have_more(
    parts: &RejoinParts,
    session: &mut Session,
    applied: Option<(Lsn, Timestamp)>,
) -> Result<bool, Error> {
    let logged = applied.and_then(|(lsn, _)| parts.log.reader().record_at(lsn).ok()?);
    let is_in_log = logged.map(|record| (record.lsn, record.timestamp)) == applied;
    Ok(!is_in_log && was_forced(parts, Epoch::FIRST) || was_released(session).await?)
}

/// `rest` is what its binlog has after `end`, where its `epoch` ended in the log. Its tables may have more than that.
pub(super) async fn source_may_have_more(
    parts: &RejoinParts,
    server: &AgentServer,
    session: &mut Session,
    (epoch, end): (Epoch, &BinlogPosition),
    rest: Result<Rest, Error>,
) -> Result<bool, Error> {
    match rest {
        Ok(rest) if rest.is_empty() => {}
        Ok(rest) => give_up(parts, server, (epoch, end), rest).await?,
        // The binlog ends before the log does, or within an event.
        Err(error) if error.is::<error::LostTransactions>() => {}
        Err(error)
            if let Some(DumpRefusal::BeyondEnd | DumpRefusal::NotAnEvent) =
                error.cause().and_then(plimsoll_mysql::tail::Error::refusal) => {}
        Err(error) => return Err(error),
    }
    Ok(was_forced(parts, epoch) || was_released(session).await?)
}

/// Whether `plimsoll promote --force` may have given up writes of `epoch` or a later one.
pub(crate) fn was_forced(parts: &RejoinParts, epoch: Epoch) -> bool {
    parts.view.borrow().iter().flat_map(|view| &view.given_up).any(|lost| lost.epoch >= epoch)
}

async fn was_released(session: &mut Session) -> Result<bool, Error> {
    Ok(server::release_mark(session).await?.is_some())
}
