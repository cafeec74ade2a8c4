//! Opens a snapshot whose LSN is known, and waits until the log has all that the server has done since.

use std::time::Duration;

use plimsoll_mysql::server::{Flavor, Session};
use plimsoll_mysql_backend::apply::{self, Role};
use plimsoll_mysql_backend::snapshot::{Error, locked};
use plimsoll_mysql_backend::verify::{self, UpTo};
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::MemberRole;
use tokio::time::{Instant, sleep};
use wal::{Lsn, Timestamp};

use crate::engine::mysql::session::check_server;
use crate::engine::mysql::verify::VerifyParts;
use crate::engine::mysql::verify::snapshot::{find, logged, mysql_by_rows, try_source_snapshot};

const SEARCH_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);
/// With GTIDs, rows are read only if MySQL has not paused between two commits for so long.
const BY_ROWS_AFTER: Duration = Duration::from_secs(2);
/// It is made to pause only if those have not told the position either.
const LOCK_AFTER: Duration = Duration::from_secs(10);
/// Between two such attempts, each of which can hold writers up.
const LOCK_PAUSE: Duration = Duration::from_secs(2);

/// This member's role, if its server's data can be trusted.
pub(super) fn healthy_role(parts: &VerifyParts) -> Result<MemberRole, Error> {
    let state = parts.shared.now();
    let why = match state.in_doubt() {
        Some(finding) => &finding.text,
        None if state.serving => return Ok(state.role),
        None => &state.phase,
    };
    let denied =
        |alarm: &&Coded| [Code::SERVER_LOGIN, Code::SERVER_PRIVILEGE].contains(&alarm.code);
    if let Some(alarm) = state.alarms.values().find(denied) {
        return Err(Error::Refused(format!(
            "{} cannot give a snapshot: {}",
            state.name, alarm.text
        )));
    }
    Err(Error::Unavailable(format!("{} cannot give a snapshot now: {why}", state.name)))
}

/// Returns when the log has every change that a statement on the server can have seen so far.
pub(super) async fn catch_up(parts: &VerifyParts, role: MemberRole) -> Result<(), Error> {
    if healthy_role(parts)? != role {
        return Err(Error::Unavailable(format!("{} has changed its role", parts.config.name)));
    }
    if role == MemberRole::Source {
        logged(parts).await?;
    }
    Ok(())
}

/// Opens a snapshot in `session`, and returns the last record that it contains.
pub(super) async fn open(
    parts: &VerifyParts,
    role: MemberRole,
    server: &ServerConfig,
    session: &mut Session,
) -> Result<(Lsn, Timestamp), Error> {
    let started = Instant::now();
    if role == MemberRole::Replica {
        while started.elapsed() < SEARCH_MAX {
            if let Some(applied) = at_replica(session).await? {
                return Ok(applied);
            }
            sleep(PAUSE).await;
        }
        let why = "the replica has applied nothing yet, or is in the middle of DDL";
        return Err(Error::Unavailable(why.to_owned()));
    }
    let (mut may_lock, mut lock_due) = (!session.is_external(), started);
    for attempt in (0..).take_while(|_| started.elapsed() < SEARCH_MAX) {
        let is_mysql = session.flavor() == Flavor::Mysql;
        // An account that may not lock goes on without.
        let locks =
            is_mysql && may_lock && started.elapsed() > LOCK_AFTER && Instant::now() >= lock_due;
        let place = if locks {
            let place = Box::pin(under_lock(parts, server, session)).await;
            lock_due = Instant::now() + LOCK_PAUSE;
            may_lock = !matches!(&place, Err(Error::Server(error)) if error.is_denial());
            if may_lock { place? } else { None }
        } else if is_mysql && started.elapsed() > BY_ROWS_AFTER {
            Box::pin(mysql_by_rows(parts, session)).await?
        } else {
            Box::pin(try_source_snapshot(parts, session, attempt)).await?
        };
        if let Some(place) = place
            && let Some(record) = parts.log.reader().record_at(place.lsn)?
        {
            // Only now: the log may have moved to another server during the search.
            check_server(session, &parts.log).await?;
            return Ok((record.lsn, record.timestamp));
        }
        sleep(PAUSE).await;
    }
    let why = "the source never paused between commits";
    Err(Error::Unavailable(format!("cannot match a snapshot to a log position: {why}")))
}

/// The checkpoint is written with the rows that it covers (I8), so the snapshot itself holds its LSN.
async fn at_replica(session: &mut Session) -> Result<Option<(Lsn, Timestamp)>, Error> {
    verify::snapshot::open(session).await?;
    if session.value("SELECT id FROM plimsoll.intent LIMIT 1").await?.is_some() {
        return Ok(None);
    }
    let checkpoint = apply::read_checkpoint(session).await?;
    Ok(checkpoint.filter(|found| found.role == Role::Replica).and_then(|found| found.applied))
}

async fn under_lock(
    parts: &VerifyParts,
    server: &ServerConfig,
    session: &mut Session,
) -> Result<Option<verify::SnapshotPosition>, Error> {
    // Without a quorum, COMMITs that wait for their ACK would outlast the pause.
    logged(parts).await?;
    let Some(position) = Box::pin(locked::open(session, server)).await? else { return Ok(None) };
    logged(parts).await?;
    Ok(find(parts, UpTo::Position(position), None).await?)
}
