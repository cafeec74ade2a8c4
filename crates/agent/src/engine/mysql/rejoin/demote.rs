//! Rejoin: turns a former source into a replica that has nothing the log lacks (I8).
//!
//! Its checkpoint says "source of E from P0". Once the next epoch's start is committed, the log gives the binlog
//! position at which that server's last epoch ended. If its binlog ends there too, the server has exactly the log up
//! to that record. Anything later is its tail, which no other server has: `undo` removes it or holds it for an
//! operator, unless `plimsoll rewind` truncated it before the server started.

use std::sync::atomic::Ordering;

use plimsoll_mysql::server::startup::Startup;
use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql::tail::StartAt;
use plimsoll_mysql_backend::apply::backup::Owner;
use plimsoll_mysql_backend::apply::{self, Role};
use plimsoll_mysql_backend::power_loss::Mark;
use plimsoll_node::Error;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::Code;
use tokio::sync::watch;
use wal::{Body, Epoch, EpochStart, LogReader, Lsn, SourceContext, Timestamp};

use super::after_power_loss::{replica_may_have_more, source_may_have_more};
use super::source_marker::SourceMarker;
use super::undo::undo;
use super::{RejoinParts, privileged};
use crate::engine::mysql::capture::reader::{From, Reader, replica_uuid};
use crate::engine::mysql::session::{CONNECT, prepared};
use crate::engine::mysql::startup;
use crate::error;

/// Where a server's last epoch ended.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct End {
    /// The last record before the next source's first.
    pub last: (Lsn, Timestamp),
    /// The end in the server's own binlog.
    pub context: SourceContext,
}

/// How [`rejoin`] has left the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rejoined {
    Unchanged,
    /// Something was undone, and its binlog was reset.
    Undone,
    /// It may have lost power, and must be seeded (I25). That is left to an operator if it `may_have_more` than the log.
    LostPower {
        may_have_more: bool,
    },
}

/// Makes a former source a replica, once the commit point `decided` shows how its epoch ended. Returns at once if the
/// server is a replica already, or has no checkpoint.
///
/// # Errors
/// The server is still writable, or it has more than the log and that cannot be undone.
pub(crate) async fn rejoin(
    parts: &RejoinParts,
    server: &AgentServer,
    decided: watch::Receiver<Option<Lsn>>,
) -> Result<Rejoined, Error> {
    let mut session = Session::open(&server.connection, CONNECT).await?;
    server::create_schema(&mut session).await?;
    let cluster = parts.log.cluster();
    let lost_power = parts.power.check(&mut session).await? == Mark::PowerLost;
    let found = apply::read_checkpoint(&mut session).await?;
    let found = found.filter(|found| found.cluster == cluster.to_string());
    let applied = found.as_ref().and_then(|found| found.applied);
    let Some(Role::Source { epoch, position }) = found.map(|found| found.role) else {
        parts.held_tail.send_replace(None);
        // It may have been rebuilt since it was the source, or never been made writable.
        SourceMarker::end(&parts.config).map_err(error::state_file)?;
        if !lost_power {
            return Ok(Rejoined::Unchanged);
        }
        let may_have_more = replica_may_have_more(parts, &mut session, applied).await?;
        return Ok(Rejoined::LostPower { may_have_more });
    };
    if let Some(owner) = Owner::read(&mut session).await?
        && owner.member != parts.config.name.as_str()
    {
        // A restored backup of the source brings that server's checkpoint along.
        let example = format!("a copy of {}", owner.member);
        return Err(Error::from(apply::Error::NoPosition { example }));
    }
    closed(&mut session).await?;
    let identity = server::identity(&mut session).await?;
    let unknown = || Error::from(apply::Error::former_source(epoch, &position));
    let began = epoch.ok_or_else(unknown)?;
    parts.shared.change(|state| state.in_role.is_former_source = !lost_power);
    let end = ended(parts, began, &identity.uuid, decided).await;
    parts.shared.change(|state| state.in_role.is_former_source = false);
    let end = end?.ok_or_else(unknown)?;
    let position = &end.context.position;
    // It may have become writable meanwhile, and its scheduled events must not write any more.
    closed(&mut session).await?;
    // While semi-sync still holds their COMMITs.
    let before = parts.closed_by.load(Ordering::Relaxed);
    privileged::disconnect(parts, &mut session, &server.connection.user, before).await?;
    parts.closed_by.store(0, Ordering::Relaxed);
    server::make_replica(&mut session).await?;
    match server::binlog_readers::account(&mut session, &server.connection).await {
        Ok(None) => {}
        Err(error) if !error.is_denial() => return Err(error.into()),
        _ => parts.discarded.assume_reader().await?,
    }
    startup::store(&server.connection, Startup::ReadOnly).await?;
    let mut reader = Reader::new(server.clone(), identity.uuid, replica_uuid(&parts.log))
        .with_log(&parts.log, &parts.config.data_dir);
    if lost_power {
        let rest = reader.rest(&binlog_start(parts.log.reader(), &end.context)?).await;
        let judged = source_may_have_more(parts, server, &mut session, (began, position), rest);
        return Ok(Rejoined::LostPower { may_have_more: Box::pin(judged).await? });
    }
    remove_tail(parts, server, (session, reader), (began, &end)).await
}

/// Takes the server back to the `end` of the epochs that it `began` as the source, and writes a replica's checkpoint.
async fn remove_tail(
    parts: &RejoinParts,
    server: &AgentServer,
    (mut session, mut reader): (Session, Reader),
    (began, end): (Epoch, &End),
) -> Result<Rejoined, Error> {
    let (cluster, position) = (parts.log.cluster(), &end.context.position);
    if apply::undone_up_to(&mut session).await?.is_none() {
        let from = binlog_start(parts.log.reader(), &end.context)?;
        let rest = reader.rest(&from).await?;
        if !rest.is_empty() {
            Box::pin(undo(parts, server, (began, position), rest)).await?;
        } else if let Some(what) = prepared(&mut session).await?
            && !apply::park_prepared(&mut session, parts.log.reader(), end.last.0).await?
        {
            let why = "only XA COMMIT or XA ROLLBACK on this server can end it".to_owned();
            return Err(error::ahead(position, &what, &why));
        }
    }
    let undone = apply::undone_up_to(&mut session).await?;
    if let Some(up_to) = &undone
        && let Some(since) = reader.since(up_to).await?
    {
        let why = format!("it was written after the transactions up to {up_to} were undone");
        return Err(error::ahead(position, &since.to_string(), &why));
    }
    SourceMarker::end(&parts.config).map_err(error::state_file)?;
    if undone.is_some() {
        apply::finish_undo(&server.connection).await?;
    }
    server::clear_release_mark(&mut session).await?;
    apply::place(&mut session, cluster, &parts.config.name, Some(end.last)).await?;
    parts.held_tail.send_replace(None);
    tracing::info!(lsn = %end.last.0, position = %end.context.position,
        "the former source has rejoined as a replica");
    Ok(if undone.is_some() { Rejoined::Undone } else { Rejoined::Unchanged })
}

/// A source that was replaced as stuck may fail to return its checkpoint, but still reports whether it is writable.
/// Returns the "still writable" error if this agent made it writable and it still is; otherwise `error`, with which
/// [`rejoin`] failed.
pub(crate) async fn or_still_open(
    parts: &RejoinParts,
    server: &AgentServer,
    error: Error,
) -> Error {
    let opened = || matches!(SourceMarker::load(&parts.config.data_dir), Ok(Some(_)));
    if error.code() == Code::SERVER_SILENT
        && opened()
        && let Ok(mut session) = Session::open(&server.connection, CONNECT).await
        && let Err(open) = closed(&mut session).await
        && open.code() == Code::FORMER_OPEN
    {
        return open;
    }
    error
}

/// The server is read-only, and no COMMIT of a privileged account waits there.
pub(crate) async fn closed(session: &mut Session) -> Result<(), Error> {
    let waiting = server::semi_sync(session).await?.map_or(0, |now| now.waiting);
    // FLUSH STATUS while sessions wait makes the counter run below zero.
    let idle = waiting == 0 || i32::try_from(waiting).is_err();
    match idle && server::is_read_only(session).await? {
        true => Ok(()),
        false => Err(error::still_open(waiting)),
    }
}

/// Waits until the next source's start is visible here: only then is it final which part of this server's binlog is
/// in the log. `None` if the log does not hold that epoch (any more).
async fn ended(
    parts: &RejoinParts,
    epoch: Epoch,
    uuid: &str,
    mut decided: watch::Receiver<Option<Lsn>>,
) -> Result<Option<Box<End>>, Error> {
    loop {
        let now = *decided.borrow_and_update();
        if let Some(now) = now
            && let SourceHistory::Over(end) = end_of(parts.log.reader(), epoch, uuid, now)?
        {
            return Ok(end);
        }
        decided.changed().await.map_err(|_| plimsoll_replication::log::Error::Stopped)?;
    }
}

/// What the log says of a server's epochs.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum SourceHistory {
    /// No other server's start is known to be committed.
    GoOn,
    /// The epochs have ended; `None` if the log does not hold their end.
    Over(Option<Box<End>>),
}

/// The end of the epochs of server `uuid` that began with `epoch`.
///
/// # Errors
/// The log cannot be read.
pub(crate) fn end_of(
    reader: &LogReader,
    epoch: Epoch,
    uuid: &str,
    visible: Lsn,
) -> Result<SourceHistory, Error> {
    let epochs = reader.epochs();
    for (before, next) in epochs.iter().zip(epochs.iter().skip(1)) {
        let first = before.lsn.next();
        if next.epoch <= epoch {
            continue;
        }
        if first > visible {
            break;
        }
        let record = reader.record_at(first)?;
        // A log that begins after the epoch's start does not name its server.
        let Some(record) = record else { return Ok(SourceHistory::Over(None)) };
        let Body::EpochStart(EpochStart { server_uuid, .. }) = record.body else { continue };
        if server_uuid == uuid {
            continue;
        }
        let last = reader.record_at(before.lsn)?;
        let context = reader.context_before(next.epoch).filter(|known| known.server_uuid == uuid);
        let end = last.zip(context);
        return Ok(SourceHistory::Over(
            end.map(|(last, context)| End { last: (last.lsn, last.timestamp), context }.into()),
        ));
    }
    Ok(SourceHistory::GoOn)
}

/// Where to read the binlog, and what must come first there.
fn binlog_start(reader: &LogReader, context: &SourceContext) -> Result<From, Error> {
    let here = || From { start: StartAt::Position(context.position.clone()), known: None };
    let Some((lsn, _)) = &context.last_transaction else { return Ok(here()) };
    let record = reader.record_at(*lsn)?;
    Ok(match record.map(|record| record.body) {
        Some(Body::Transaction(last) | Body::ChunkEnd(last)) => From::log_end(context, &last),
        _ => here(),
    })
}

#[cfg(test)]
mod tests {
    use wal::{ClusterId, FrameBuilder, Incarnation, Log, LogOptions};

    use super::*;

    /// One epoch after another: an EpochStart and a heartbeat each, by these servers.
    fn log_of(folder: &std::path::Path, servers: &[&str]) -> Log {
        let (cluster, life) = (ClusterId::from_bytes([1; 16]), Incarnation::from_bytes([2; 16]));
        let mut log = Log::create(folder, cluster, life, LogOptions::default()).unwrap();
        for (epoch, server) in (1..).zip(servers) {
            let start = EpochStart {
                member: (*server).to_owned(),
                server_uuid: (*server).to_owned(),
                server_version: "10.11".to_owned(),
                position: wal::BinlogPosition::new("bin.000001", 100 * u64::from(epoch)),
                last_gtid: None,
                end_crc: None,
                format_description: vec![1u8; 40].into(),
            };
            let first = Lsn::after(log.tail().map(|tail| tail.lsn));
            let at = |lsn: Lsn| Timestamp::new(lsn.get(), 0).unwrap();
            let mut builder = FrameBuilder::new();
            builder.push(at(first), &Body::EpochStart(start)).unwrap();
            let closed = at(first.next());
            builder.push(closed, &Body::Heartbeat { closed }).unwrap();
            let frame = builder.seal(Epoch::new(epoch).unwrap(), first, log.chain()).unwrap();
            log.append(&frame).unwrap();
        }
        log
    }

    /// If it were taken for the continuing source, it would lack what the other server committed.
    #[test]
    fn an_epoch_that_another_followed_is_over_also_when_this_server_has_begun_again() {
        let folder = tempfile::tempdir().unwrap();
        let log = log_of(&folder.path().join("log"), &["a", "a", "b", "a"]);
        let end = |epoch, visible| {
            let (epoch, visible) = (Epoch::new(epoch).unwrap(), Lsn::new(visible).unwrap());
            end_of(&log.reader(), epoch, "a", visible).unwrap()
        };
        assert_eq!(end(1, 4), SourceHistory::GoOn, "the start of b's is not committed");
        for (epoch, visible) in [(1, 5), (1, 8), (2, 8)] {
            let SourceHistory::Over(Some(end)) = end(epoch, visible) else {
                panic!("{epoch} {visible}")
            };
            assert_eq!((end.last.0.get(), end.context.position.offset), (4, 200));
        }
        assert_eq!(end(4, 8), SourceHistory::GoOn, "nobody followed");
    }
}
