//! Switches a replica from our applier to native replication and back, at the exact position.

use std::time::Duration;

use plimsoll_mysql::binlog::GtidSet;
use plimsoll_mysql::server::{self, Flavor, Native, Session, Upstream};
use plimsoll_mysql_backend::apply::{self, At, Rest};
use plimsoll_node::Error;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::Code;
use tokio::time::{Instant, sleep, timeout};
use wal::{Body, LogReader, Lsn, Timestamp};

use crate::engine::mysql::applier::apply_through;
use crate::engine::mysql::capture::bad_start;
use crate::engine::mysql::session::prepared;
use crate::engine::native::NativeParts;
use crate::engine::native::request::{NativePosition, refused};
use crate::state::KeptOff;

/// A replica that is further behind is late anyway.
const CATCHES_UP: Duration = Duration::from_secs(30);
/// Prepared XA transactions mostly end soon.
const XA_ENDS: Duration = Duration::from_secs(10);
/// A native replica may be behind the log's first record, or ahead of its last.
const MEETS_THE_LOG: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(1);
/// One statement; stopping has no limit.
const DEADLINE: Duration = Duration::from_secs(30);

/// Stops our applier between two transactions, and starts native replication there. It can be repeated after any
/// interruption: our applier continues until native replication is configured.
pub(crate) async fn follow(
    parts: &NativeParts,
    server: &AgentServer,
    upstream: &Upstream,
    from: NativePosition,
) -> Result<String, Error> {
    let name = &parts.config.name;
    let mut session = Session::open(&server.connection, DEADLINE).await?;
    match server::native(&mut session).await?.as_slice() {
        [] => {}
        [native] if native.source == upstream.address() => {
            is_unnamed(name, native)?;
            apply::leave(&mut session).await?;
            server::resume(&mut session).await?;
            return Ok(format!("{name} replicates natively from {}", native.source));
        }
        [native, ..] => {
            let (other, wanted) = (&native.source, upstream.address());
            return refused(format!(
                "{name} replicates natively from {other}, not from {wanted}: change its \
                 replication source, or run `plimsoll attach` first"
            ));
        }
    }
    let (mut visible, mut applied) = (parts.log.visible(), parts.applied.watch());
    let reached = async {
        // The log, too: it says whether the server has the same.
        let known = visible.wait_for(|visible| *visible >= Some(from.lsn)).await.is_ok();
        let has =
            |applied: &Option<(Lsn, Timestamp)>| applied.is_some_and(|(lsn, _)| lsn >= from.lsn);
        known && applied.wait_for(has).await.is_ok()
    };
    if timeout(CATCHES_UP, reached).await != Ok(true) {
        return refused(format!(
            "{name} has not applied record {} within {} s: wait until `plimsoll status` shows no \
             lag, then retry",
            from.lsn,
            CATCHES_UP.as_secs()
        ));
    }
    let tls = Box::pin(super::account_check::uses_tls(&server.connection, upstream)).await?;
    let (_off, lsn) = end_applier(parts, server, &mut session).await?;
    let reader = parts.log.reader().clone();
    let place = tokio::task::spawn_blocking(move || at(&reader, from, lsn)).await;
    let place = place.map_err(|_| Error::task_failed())??;
    let named = !place.gtids.is_empty();
    if named {
        server::set_gtid_position(&mut session, &place.gtids).await?;
    }
    let position = (!named).then_some(&place.position);
    server::replicate(&mut session, upstream, tls, position).await?;
    // The source sends, and nothing is applied yet: up to here our applier could have gone on.
    apply::leave(&mut session).await?;
    server::resume(&mut session).await?;
    session.close().await;
    let at = if named { place.gtids } else { place.position.to_string() };
    tracing::info!(source = upstream.address(), at, "handed over to native replication");
    Ok(format!("{name} replicates natively from {}, from {at} on", upstream.address()))
}

/// Keeps our applier stopped once it has no partial transaction. Returns the last applied position.
async fn end_applier<'a>(
    parts: &'a NativeParts,
    server: &AgentServer,
    session: &mut Session,
) -> Result<(KeptOff<'a>, Option<Lsn>), Error> {
    let until = Instant::now() + XA_ENDS;
    loop {
        let off = parts.attachment.keep_off();
        match apply::at_rest(session, parts.log.reader()).await? {
            Rest::At(lsn) => return Ok((off, lsn)),
            Rest::Interrupted(lsn) => {
                session.execute("DO RELEASE_LOCK('plimsoll.applier')").await?;
                apply_through(&parts.shared, &parts.log, server, lsn).await?;
            }
            Rest::Prepared(xid) if Instant::now() >= until => {
                return refused(format!(
                    "XA transaction {xid} is prepared, and native replication would fail at its \
                     XA COMMIT: end it at the source with XA COMMIT or XA ROLLBACK, then retry"
                ));
            }
            Rest::Prepared(_) => {
                session.execute("DO RELEASE_LOCK('plimsoll.applier')").await?;
                drop(off);
                sleep(PAUSE / 5).await;
            }
        }
    }
}

/// The source's position at record `lsn`, computed forward from `from`.
fn at(reader: &LogReader, from: NativePosition, lsn: Option<Lsn>) -> Result<NativePosition, Error> {
    let Some(lsn) = lsn.filter(|lsn| *lsn > from.lsn) else { return Ok(from) };
    let mut place = NativePosition { lsn, ..from.clone() };
    let mut gtids: GtidSet = place.gtids.parse().map_err(bad_start)?;
    let mut cursor = reader.cursor(from.lsn.next())?;
    while let Some(frame) = cursor.next_frame(lsn)? {
        let records = frame.records()?;
        for record in records.into_iter().filter(|one| one.lsn > from.lsn && one.lsn <= lsn) {
            match record.body {
                Body::Transaction(transaction) | Body::ChunkEnd(transaction) => {
                    if let Some(gtid) = &transaction.gtid {
                        gtids.add(gtid);
                    }
                    place.position = transaction.end;
                }
                // From there on positions are in another binlog.
                Body::EpochStart(start) if start.member != from.member.as_str() => {
                    return refused(format!("{} became the source meanwhile: retry", start.member));
                }
                _ => {}
            }
        }
    }
    place.gtids = gtids.to_string();
    Ok(place)
}

/// Statements without a name mean another connection.
fn is_unnamed(name: &MemberName, native: &Native) -> Result<(), Error> {
    let Native { source, connection, .. } = native;
    if connection.is_empty() {
        return Ok(());
    }
    refused(format!(
        "native replication at {name} has the connection name {connection:?}: set it up from \
         {source} without a name, at its current position (STOP SLAVE {connection:?}; RESET SLAVE \
         {connection:?} ALL; CHANGE MASTER TO …, MASTER_USE_GTID=slave_pos; START SLAVE), then \
         retry"
    ))
}

/// A server that was left out of something has its source's GTIDs, but not its rows.
fn is_whole(name: &MemberName, native: &Native) -> Result<(), Error> {
    if native.filters.is_empty() {
        return Ok(());
    }
    refused(format!(
        "{name} does not replicate everything ({}), so it lacks some of the source's data: remove \
         the filter from its option file, rebuild it from a backup of the source, and set its \
         position with `plimsoll adopt`",
        native.filters.join(", ")
    ))
}

/// Stops native replication between two transactions, finds that position in the log, and resumes our applier there.
/// If the position is not found, native replication continues.
pub(super) async fn take(parts: &NativeParts, server: &AgentServer) -> Result<String, Error> {
    let name = &parts.config.name;
    let mut session = Session::open(&server.connection, DEADLINE).await?;
    let runs = match server::native(&mut session).await?.as_slice() {
        [] if is_placed(&mut session).await? => return Ok(format!("{name} follows")),
        [] => {
            return refused(format!(
                "no native replication is set up at {name}: set its position with `plimsoll adopt`"
            ));
        }
        [native] => {
            is_unnamed(name, native)?;
            is_whole(name, native)?;
            native.receives || native.applies
        }
        several => {
            let several = several.len();
            return refused(format!("{name} replicates natively from {several} sources"));
        }
    };
    let _off = parts.attachment.keep_off();
    let until = Instant::now() + MEETS_THE_LOG;
    loop {
        server::stop_replicating(&mut session).await?;
        // What it has got from the source is in the log by then, where the quorum commits.
        sleep(PAUSE).await;
        let error = match adopt(parts, server, &mut session).await {
            Ok((lsn, place)) => {
                server::withdraw(&mut session).await?;
                session.close().await;
                parts.restart_applier.notify_one();
                tracing::info!(%lsn, at = place, "taken over from native replication");
                return Ok(format!(
                    "{name} follows from record {lsn} on, which matches its position {place}"
                ));
            }
            Err(error) => error,
        };
        if runs {
            session.execute("START REPLICA").await?;
        }
        let passes = error.code() == Code::NATIVE_REFUSED
            || matches!(error.cause(), Some(apply::Error::NoSuchPosition { .. }));
        if !runs || !passes || Instant::now() >= until {
            return Err(error);
        }
        sleep(PAUSE).await;
    }
}

/// Finds the position where native replication stopped, and stores it for our applier.
async fn adopt(
    parts: &NativeParts,
    server: &AgentServer,
    session: &mut Session,
) -> Result<(Lsn, String), Error> {
    let name = &parts.config.name;
    // At its XA COMMIT our applier writes the same rows, and would wait for their locks for ever.
    if let Some(what) = prepared(session).await? {
        return refused(format!(
            "{name} has {what}: end it at the source with XA COMMIT or XA ROLLBACK, then retry"
        ));
    }
    let at = stands(session).await?;
    let visible = parts.log.progress().borrow().visible;
    let (reader, place) = (parts.log.reader(), at.to_string());
    let lsn = apply::adopt(reader, &server.connection, name, visible, at).await?;
    Ok((lsn, place))
}

/// Whether our applier knows where to resume.
async fn is_placed(session: &mut Session) -> Result<bool, Error> {
    server::create_schema(session).await?;
    Ok(apply::read_checkpoint(session).await?.is_some())
}

/// Where native replication has stopped.
async fn stands(session: &mut Session) -> Result<At, Error> {
    let gtids = match session.flavor() {
        Flavor::Mysql => server::gtids_in_use(session).await?,
        Flavor::Mariadb => {
            session.value("SELECT @@GLOBAL.gtid_slave_pos").await?.unwrap_or_default()
        }
    };
    if !gtids.is_empty() {
        return Ok(gtids.parse()?);
    }
    match server::native(session).await?.into_iter().next() {
        Some(native) => Ok(At::Position(native.applied)),
        None => refused("another session removed native replication meanwhile: retry"),
    }
}
