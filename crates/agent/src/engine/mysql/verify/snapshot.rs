//! Opens snapshots of the source and of a replica at the same record of the log.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_mysql::server::{Flavor, Session};
use plimsoll_mysql_backend::snapshot::Later;
use plimsoll_mysql_backend::verify::xa_commit::Unfinished;
use plimsoll_mysql_backend::verify::{
    self, Reading, SnapshotPosition, UpTo, by_rows, place, position_of_gtids, same_data, settle,
    snapshot, unheld,
};
use plimsoll_node::Error;
use plimsoll_node::config::{AgentServer, ServerConfig};
use plimsoll_node::explain::Code;
use plimsoll_replication::report::{MemberRole, Protection};
use tokio::time::Instant;
use wal::Lsn;

use super::VerifyParts;
use crate::engine::mysql::eligibility::handle::Event;
use crate::engine::mysql::session::check_server;

/// The timeout of one statement, which may digest a large table without a key.
const STATEMENT_MAX: Duration = Duration::from_secs(3600);

/// How long to retry a snapshot at the source, and the pause between attempts. Under load MySQL is quiescent only at
/// some ACKs, and a replica may receive a commit before its source has made it visible.
const SEARCH_MAX: Duration = Duration::from_secs(60);
/// Attempts that may hold ACKs back; later ones never do.
const HELD_TRIES: u32 = 100;
const PAUSE: Duration = Duration::from_millis(20);

/// A server that does not answer holds no COMMIT longer than this.
const NO_ACKS_MAX: Duration = Duration::from_secs(1);

/// Stops the applier where it is.
pub(crate) async fn hold(parts: &VerifyParts, id: &str) -> Result<Option<Lsn>, Error> {
    let member = parts.config.name.as_str();
    role(parts, MemberRole::Replica, "only a replica's applier can be held")?;
    parts.verifications.begin(id, member, &parts.hold)?;
    parts.eligibility.notify(Event::Verifying(id.to_owned())).await;
    parts.verifications.renew_and(id, member, || parts.hold.here())?;
    let held = parts.hold.held_at().await;
    held.ok_or_else(|| not_in_order(parts, "its applier must be running"))
}

/// Opens the source's snapshot at the record `behind` or a later one.
pub(crate) async fn source_snapshot(
    parts: &VerifyParts,
    id: &str,
    behind: Option<Lsn>,
) -> Result<Lsn, Error> {
    let server = role(parts, MemberRole::Source, "it must be the source")?;
    let slot = parts.verifications.begin(id, parts.config.name.as_str(), &parts.hold)?;
    let mut session = reading_session(&server.connection).await?;
    let mut why = "the log had no record of it";
    let deadline = Instant::now() + SEARCH_MAX;
    for attempt in (0..).take_while(|_| Instant::now() < deadline) {
        parts.verifications.renew(id, parts.config.name.as_str())?;
        let written = parts.log.reader().written().map(|written| written.lsn);
        let found = try_source_snapshot(parts, &mut session, attempt).await?;
        match found {
            None => why = "the server never paused between commits",
            Some(found) => {
                // No transaction lies between the two: the data is the same at both.
                let at = Some(found.lsn).max(behind).unwrap_or(found.lsn);
                if found.next.map_or(written >= behind, |next| at < next) {
                    check_server(&mut session, &parts.log).await?;
                    *slot.lock().await =
                        Some(Reading::begin_at(session, &server.connection).await?);
                    return Ok(at);
                }
                why = "a replica was ahead of it";
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(verify::no_position(why))
}

/// One attempt to open a snapshot at a known record. `attempt` counts from 0.
pub(crate) async fn try_source_snapshot(
    parts: &VerifyParts,
    session: &mut Session,
    attempt: u32,
) -> Result<Option<SnapshotPosition>, Error> {
    match session.flavor() {
        Flavor::Mariadb => mariadb(parts, session).await,
        Flavor::Mysql if session.is_external() || !has_ordered_gtids(session).await? => {
            mysql_by_rows(parts, session).await
        }
        Flavor::Mysql if attempt < HELD_TRIES && holds_commits(parts) => {
            mysql(parts, session).await
        }
        Flavor::Mysql => mysql_unheld(parts, session).await,
    }
}

/// Whether `gtid_executed` tells which transactions a snapshot shows.
async fn has_ordered_gtids(session: &mut Session) -> Result<bool, Error> {
    match snapshot::check_mysql(session).await {
        Err(error) if error.code() == Code::VERIFY_NO_GTIDS => Ok(false),
        checked => checked.map(|()| true),
    }
}

/// Whether nothing becomes visible at the server without this agent's ACK.
fn holds_commits(parts: &VerifyParts) -> bool {
    parts.shared.now().protection().is_some_and(|(now, _)| now == Protection::Protected)
}

/// Waits until this member's log has all that the server has committed. In observe mode the server is ahead.
pub(crate) async fn logged(parts: &VerifyParts) -> Result<Lsn, Error> {
    let logged = async {
        // Without a quorum, asking MariaDB for its position would hang.
        parts.shared.ack_state().is_fresh().then_some(())?;
        parts.catch_up.wait_always().await;
        let lsn = parts.shared.ack_state().released?.lsn;
        parts.log.written().wait_for(|written| *written >= Some(lsn)).await.ok()?;
        Some(lsn)
    };
    let logged = tokio::time::timeout(SEARCH_MAX, logged).await.ok().flatten();
    logged.ok_or_else(|| verify::no_position("the log did not catch up with the binlog"))
}

async fn mariadb(
    parts: &VerifyParts,
    session: &mut Session,
) -> Result<Option<SnapshotPosition>, Error> {
    let unfinished = Unfinished::read(session).await?;
    let position = snapshot::open_mariadb(session).await?;
    logged(parts).await?;
    if !unfinished.all_visible(parts.log.reader(), position.clone()).await? {
        return Ok(None);
    }
    find(parts, UpTo::Position(position), None).await
}

/// One attempt that needs no GTIDs.
pub(crate) async fn mysql_by_rows(
    parts: &VerifyParts,
    session: &mut Session,
) -> Result<Option<SnapshotPosition>, Error> {
    let Some(window) = by_rows::open(session).await? else { return Ok(None) };
    logged(parts).await?;
    let mut read = BTreeSet::new();
    let found = Box::pin(window.find(session, parts.log.reader(), &mut read)).await?;
    let Some(after) = found.as_ref().map(|place| place.lsn).filter(|_| !read.is_empty()) else {
        return Ok(found);
    };
    logged(parts).await?;
    let log = parts.log.reader().clone();
    let later = tokio::task::spawn_blocking(move || Later::read(&log, after, false)).await;
    let Ok(Ok(later)) = later else { return Err(verify::unexpected("reading the log")) };
    Ok(found.filter(|_| !read.iter().any(|(database, table)| later.may_redefine(database, table))))
}

async fn mysql_unheld(
    parts: &VerifyParts,
    session: &mut Session,
) -> Result<Option<SnapshotPosition>, Error> {
    tokio::time::sleep(unheld::PAUSE).await;
    let Some(executed) = unheld::open(session).await? else { return Ok(None) };
    let through = logged(parts).await?;
    let reader = parts.log.reader().clone();
    let found =
        tokio::task::spawn_blocking(move || position_of_gtids(&reader, &executed, through)).await;
    found.map_err(|_| verify::unexpected("reading the log"))?
}

async fn mysql(
    parts: &VerifyParts,
    session: &mut Session,
) -> Result<Option<SnapshotPosition>, Error> {
    // A commit needs no flush here: this log may lag what its quorum has acknowledged.
    let released = || {
        let (released, written) =
            (parts.shared.ack_state().released?, parts.log.reader().written()?);
        let here = written.epoch == released.epoch && written.lsn >= released.lsn;
        here.then_some(released.lsn)
    };
    // Do the long search first, so that the search while COMMITs are held is short.
    let Some(before) = released() else { return Ok(None) };
    let Some(near) = find(parts, UpTo::Lsn(before), None).await? else { return Ok(None) };
    let resting = async {
        let _no_acks = parts.acks.lock().await;
        let Some(last) = released() else { return Ok(None) };
        let found = find(parts, UpTo::Lsn(last), Some(near.lsn)).await?;
        let Some(found) = found else { return Ok(None) };
        let rests = snapshot::open_mysql(session, found.gtid.as_ref()).await?;
        Ok(rests.then_some(found))
    };
    let late = verify::no_position("the server did not answer while ACKs were held back");
    tokio::time::timeout(NO_ACKS_MAX, resting).await.unwrap_or(Err(late))
}

pub(crate) async fn find(
    parts: &VerifyParts,
    up_to: UpTo,
    hint: Option<Lsn>,
) -> Result<Option<SnapshotPosition>, Error> {
    let reader = parts.log.reader().clone();
    let found = tokio::task::spawn_blocking(move || place(&reader, &up_to, hint)).await;
    found.map_err(|_| verify::unexpected("reading the log"))?
}

/// Opens a replica's snapshot at exactly `at`, and lets its applier go on.
pub(crate) async fn replica_snapshot(
    parts: &VerifyParts,
    id: &str,
    at: Lsn,
    wait: Duration,
) -> Result<Lsn, Error> {
    let member = parts.config.name.as_str();
    let server = role(parts, MemberRole::Replica, "it must be a replica")?;
    let slot = parts.verifications.renew_and(id, member, || parts.hold.up_to(at))?;
    let stands = || parts.applied.now().map(|(lsn, _)| lsn);
    let Ok(shown) = tokio::time::timeout(wait, shows(parts, at)).await else {
        if !parts.shared.now().serving {
            return Err(not_in_order(parts, "its applier must be running"));
        }
        let applied = stands().map_or(0, Lsn::get);
        let seconds = wait.as_secs();
        return Err(Error::retry(
            Code::VERIFY_NOT_PROVEN,
            format!(
                "{member} is at LSN {applied} and did not reach LSN {at} within {seconds} s; check \
             its lag with `plimsoll status`, or allow more time with --wait"
            ),
        ));
    };
    shown?;
    let mut session = reading_session(&server.connection).await?;
    snapshot::open(&mut session).await?;
    // The snapshot shows what is applied now, provided that the hold is still active.
    parts.verifications.renew(id, member)?;
    if let Some(applied) = stands().filter(|applied| *applied > at) {
        return Err(Error::fatal(
            Code::VERIFY_NOT_PROVEN,
            format!(
                "{member} applied past LSN {at} to {applied} although it was paused for verification"
            ),
        ));
    }
    let context = parts.log.current_state().await.ok().and_then(|standing| standing.context);
    let source_version = context.map(|it| it.server_version).unwrap_or_default();
    *slot.lock().await = Some(Reading::begin_at_replica(session, &source_version).await?);
    parts.verifications.renew_and(id, member, || parts.hold.release())?;
    Ok(at)
}

/// Waits until the server has made the log visible up to `at`. A chunked transaction that continues after `at` causes
/// no wait: its beginning is applied but invisible.
async fn shows(parts: &VerifyParts, at: Lsn) -> Result<(), Error> {
    // A log that ends before `at` cannot tell what is still to come.
    if parts.log.visible().wait_for(|visible| *visible >= Some(at)).await.is_err() {
        return Err(verify::unexpected("reading the log"));
    }
    let mut applied = parts.applied.watch();
    loop {
        let now = applied.borrow_and_update().map(|(lsn, _)| lsn);
        if now >= Some(at) {
            return Ok(());
        }
        if let Some(now) = now {
            let reader = parts.log.reader().clone();
            let same = tokio::task::spawn_blocking(move || same_data(&reader, now, at)).await;
            if same.map_err(|_| verify::unexpected("reading the log"))?? {
                return Ok(());
            }
        }
        if applied.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

pub(crate) async fn reading_session(server: &ServerConfig) -> Result<Session, Error> {
    let mut session = Session::open(server, STATEMENT_MAX).await?;
    // Otherwise MariaDB keeps metadata locks at ROLLBACK TO SAVEPOINT, and DDL waits for the whole snapshot.
    session.without_binlog().await?;
    settle(&mut session).await?;
    Ok(session)
}

fn role(parts: &VerifyParts, role: MemberRole, wanted: &'static str) -> Result<AgentServer, Error> {
    let state = parts.shared.now();
    match parts.config.server() {
        Some(server) if state.role == role && state.serving => Ok(server.clone()),
        _ => Err(not_in_order(parts, wanted)),
    }
}

fn not_in_order(parts: &VerifyParts, wanted: &'static str) -> Error {
    let state = parts.shared.now();
    let role = match state.role {
        MemberRole::Source => "the source",
        MemberRole::Replica => "a replica",
        MemberRole::Witness => "a witness",
    };
    let alarms: Vec<&str> = state.alarms.values().map(|alarm| alarm.text.as_str()).collect();
    let alarms =
        if alarms.is_empty() { String::new() } else { format!(" ({})", alarms.join("; ")) };
    let found = format!("{role}, {}{alarms}", state.phase);
    Error::fatal(Code::VERIFY_NOT_IN_ORDER, format!("{} is {found}: {wanted}", parts.config.name))
}
