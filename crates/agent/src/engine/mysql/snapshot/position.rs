//! Opens a snapshot whose LSN is known, and waits until the log has all that the server has done since.

use std::time::Duration;

use plimsoll_mysql::server::{Family, Session};
use plimsoll_mysql_backend::apply::{self, Role};
use plimsoll_mysql_backend::snapshot::{Error, locked};
use plimsoll_mysql_backend::verify::{self, UpTo};
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::MemberRole;
use tokio::time::{Instant, sleep};
use wal::{Lsn, Timestamp};

use crate::engine::mysql::verify::VerifyParts;
use crate::engine::mysql::verify::snapshot::{find, logged, try_source_snapshot};

const SEARCH_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);
/// MySQL is made to pause only if it has not done so between two commits for so long.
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
    let has_gtids = match verify::snapshot::check_mysql(session).await {
        Err(verify::Error::NoGtids { .. }) => false,
        checked => checked.map(|()| true)?,
    };
    for attempt in (0..).take_while(|_| started.elapsed() < SEARCH_MAX) {
        let locks =
            session.family() == Family::Mysql && (!has_gtids || started.elapsed() > LOCK_AFTER);
        let place = match locks {
            true => Box::pin(under_lock(parts, server, session)).await?,
            false => Box::pin(try_source_snapshot(parts, session, attempt)).await?,
        };
        if let Some(place) = place
            && let Some(record) = parts.log.reader().record_at(place.lsn)?
        {
            return Ok((record.lsn, record.timestamp));
        }
        sleep(if locks { LOCK_PAUSE } else { PAUSE }).await;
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
) -> Result<Option<verify::Place>, Error> {
    // Without a quorum, COMMITs that wait for their ACK would outlast the pause.
    logged(parts).await?;
    let Some(position) = Box::pin(locked::open(session, server)).await? else { return Ok(None) };
    logged(parts).await?;
    Ok(find(parts, UpTo::Position(position), None).await?)
}
