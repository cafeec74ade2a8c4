//! Cleans up after a transaction that the server answered with an error.
//!
//! After a crash, an intent shows how far a transaction got. After an error it misleads: an operator's repair, or the
//! GTID that MySQL logs for half a transaction, would pass for the transaction's success. So the intent of DDL is
//! deleted. That of non-transactional rows is marked, and stops every applier until an operator retries or skips.

use plimsoll_mysql::server::{self, Flavor, Session};
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::{Code, Coded};
use tokio::task::spawn_blocking;
use wal::{Body, LogReader};

use super::{DEADLINE, Stop, coded, locked_session, preview, secrets, unlock};
use crate::apply::position::intent::{self, Intent, Step};
use crate::apply::{Error, RecordLocation};
use crate::gtids::server::is_logged;

/// ER_PARSE_ERROR, whose message quotes the statement.
const SYNTAX_ERROR: u16 = 1064;
/// Replaces the fingerprint of a marked intent.
const MARK: &str = "rejected";

/// Runs when an applier stops, before its error is logged. Also removes credentials from the error.
pub(in crate::apply) async fn settle(error: &mut Error, server: &ServerConfig, reader: &LogReader) {
    if let Error::At { place, source } = error
        && let Error::Server(server::Error::Server { code: SYNTAX_ERROR, message, .. }) =
            &mut **source
    {
        let (reader, lsn) = (reader.clone(), place.lsn);
        let read = spawn_blocking(move || preview::has_credentials(&reader, lsn));
        if !matches!(read.await, Ok(Ok(false))) {
            *message = secrets::without_quote(message);
        }
    }
    if let Err(error) = delete_or_mark(&Stop::of(error), server).await {
        tracing::debug!(%error, "the intent of the failed transaction stays until a retry");
    }
}

async fn delete_or_mark(stop: &Stop, server: &ServerConfig) -> Result<(), Error> {
    let Some((mut session, found)) = lock_intent(stop, server).await? else { return Ok(()) };
    let sql = match found.step {
        Step::Rows => format!("UPDATE plimsoll.intent SET fingerprint = '{MARK}' WHERE id = 1"),
        _ => intent::DELETE.to_owned(),
    };
    session.execute(sql).await?;
    unlock(session).await;
    Ok(())
}

/// Stops a new applier session that finds a marked intent.
pub(in crate::apply) async fn check_intent(
    found: Option<&Intent>,
    reader: &LogReader,
) -> Result<(), Error> {
    let Some(found) = found.filter(|found| found.before == MARK) else { return Ok(()) };
    let lsn = found.lsn;
    // A log that lacks the record is still being fetched. The next session looks again.
    let record =
        crate::apply::read_log(reader, move |log| log.record_at(lsn)).await?.ok_or(Error::Busy)?;
    let (gtid, position) = match record.body {
        Body::Transaction(one) | Body::ChunkEnd(one) => (one.gtid, Some(one.start)),
        _ => (None, None),
    };
    let place =
        RecordLocation { lsn, timestamp: record.timestamp, gtid, position, tables: Vec::new() };
    Err(Error::Ambiguous.at(&place))
}

/// Deletes the intent, so that the next applier session executes the transaction again.
pub(super) async fn prepare_retry(
    stop: &Stop,
    server: &ServerConfig,
    replica_binlog: bool,
) -> Result<(), Coded> {
    let Some((mut session, _)) = lock_intent(stop, server).await.map_err(coded)? else {
        return Ok(());
    };
    if let Some(gtid) = stop.place.as_ref().and_then(|place| place.gtid.as_ref())
        && replica_binlog
        && session.flavor() == Flavor::Mysql
        && is_logged(&mut session, gtid).await.map_err(coded)?
    {
        let text = format!(
            "the transaction cannot be retried: the server has logged a part of it as {gtid}, and \
             would ignore the rest. Apply what is missing by hand, then skip it"
        );
        return Err(Coded::new(Code::AMBIGUOUS, text));
    }
    session.execute(intent::DELETE).await.map_err(coded)?;
    unlock(session).await;
    Ok(())
}

/// The intent of the rejected transaction, with a session that holds the applier's lock.
async fn lock_intent(
    stop: &Stop,
    server: &ServerConfig,
) -> Result<Option<(Session, Intent)>, Error> {
    let Some(place) = &stop.place else { return Ok(None) };
    let wanted = |found: &Intent| {
        let rejected = stop.rejected && found.before != intent::COMMITTED;
        found.lsn == place.lsn && (rejected || found.before == MARK)
    };
    // Most transactions have none, and need not wait for the failed session's rollback.
    let mut session = Session::open(server, DEADLINE).await?;
    let found = intent::read(&mut session).await?;
    session.close().await;
    if !found.as_ref().is_some_and(wanted) {
        return Ok(None);
    }
    let mut session = locked_session(server).await?;
    let found = intent::read(&mut session).await?;
    Ok(found.filter(wanted).map(|found| (session, found)))
}
