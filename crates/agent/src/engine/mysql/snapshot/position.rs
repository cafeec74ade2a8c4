//! Opens a snapshot whose LSN is known, and waits until the log has all that the server has done since.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_mysql::server::{self, Flavor, Session};
use plimsoll_mysql_backend::apply::{self, Role};
use plimsoll_mysql_backend::snapshot::{Error, Later};
use plimsoll_mysql_backend::snapshot_position::xa_commit::Unfinished;
use plimsoll_mysql_backend::snapshot_position::{
    SnapshotPosition, UpTo, begin, begin_at_mariadb, by_gtids, by_lock, by_rows, find, find_gtids,
    read_log,
};
use plimsoll_mysql_backend::verify::{no_position, settle, unexpected};
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::MemberRole;
use tokio::time::{Instant, sleep};
use wal::{LogReader, Lsn, Timestamp};

use super::SnapshotParts;
use crate::engine::mysql::session::check_server;

/// The timeout of one statement, which may digest a large table without a key.
const STATEMENT_MAX: Duration = Duration::from_secs(3600);
/// How long to retry, and the pause between attempts.
const SEARCH_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);
const START_WAIT: Duration = Duration::from_secs(3);
/// MySQL's writes are paused only if neither GTIDs nor rows have given the position for so long.
const LOCK_AFTER: Duration = Duration::from_secs(10);
/// Between two such attempts, each of which can hold writers up.
const LOCK_PAUSE: Duration = Duration::from_secs(2);

/// The result of one attempt at the source. `None` if commits got in the way.
type Attempt = Result<Option<SnapshotPosition>, plimsoll_node::Error>;

pub(crate) async fn reading_session(
    server: &ServerConfig,
) -> Result<Session, plimsoll_node::Error> {
    let mut session = Session::open(server, STATEMENT_MAX).await?;
    // Otherwise MariaDB keeps metadata locks at ROLLBACK TO SAVEPOINT, and DDL waits for the whole snapshot.
    session.without_binlog().await?;
    settle(&mut session).await?;
    Ok(session)
}

/// `tail --source` and `mirror` ask for their snapshot while their agent starts.
pub(super) async fn wait_for_start(parts: &SnapshotParts) {
    if parts.config.spool.is_some() {
        let mut state = parts.shared.watch();
        let started = async { state.wait_for(|state| state.serving).await.is_ok() };
        let _ = tokio::time::timeout(START_WAIT, started).await;
    }
}

/// This member's role, if its server's data can be trusted.
pub(super) fn healthy_role(parts: &SnapshotParts) -> Result<MemberRole, Error> {
    let state = parts.shared.now();
    let why = match state.in_doubt() {
        Some(finding) => finding.text.as_str(),
        None if state.serving => return Ok(state.role),
        None => state.phase.as_str(),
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
pub(super) async fn catch_up(parts: &SnapshotParts, role: MemberRole) -> Result<(), Error> {
    if healthy_role(parts)? != role {
        return Err(Error::Unavailable(format!("{} has changed its role", parts.config.name)));
    }
    if role == MemberRole::Source {
        logged(parts).await?;
    }
    Ok(())
}

/// Waits until this member's log has all that the server has committed. In observe mode the server is ahead.
pub(crate) async fn logged(parts: &SnapshotParts) -> Result<Lsn, plimsoll_node::Error> {
    let logged = async {
        // Without a quorum, asking MariaDB for its position would hang.
        parts.shared.ack_state().is_fresh().then_some(())?;
        parts.catch_up.wait_always().await;
        let lsn = parts.shared.ack_state().released?.lsn;
        parts.log.written().wait_for(|written| *written >= Some(lsn)).await.ok()?;
        Some(lsn)
    };
    let logged = tokio::time::timeout(SEARCH_MAX, logged).await.ok().flatten();
    logged.ok_or_else(|| no_position("the log did not catch up with the binlog"))
}

/// Opens a snapshot in `session`, and returns the last record that it contains.
pub(super) async fn open(
    parts: &SnapshotParts,
    role: MemberRole,
    server: &ServerConfig,
    session: &mut Session,
) -> Result<(Lsn, Timestamp), Error> {
    if role == MemberRole::Replica {
        return at_replica(session).await;
    }
    let lsn = Box::pin(at_source(parts, session, server, |_| true, None)).await?;
    let gone = || Error::Unavailable("the snapshot's record was removed from the log".to_owned());
    Ok((lsn, parts.log.reader().record_at(lsn)?.ok_or_else(gone)?.timestamp))
}

/// The checkpoint is written with the rows that it covers (I8), so the snapshot itself holds its LSN.
async fn at_replica(session: &mut Session) -> Result<(Lsn, Timestamp), Error> {
    let started = Instant::now();
    while started.elapsed() < SEARCH_MAX {
        begin(session).await?;
        if session.value("SELECT id FROM plimsoll.intent LIMIT 1").await?.is_none()
            && let Some(checkpoint) = apply::read_checkpoint(session).await?
            && checkpoint.role == Role::Replica
            && let Some(applied) = checkpoint.applied
        {
            return Ok(applied);
        }
        sleep(PAUSE).await;
    }
    let why = "the replica has applied nothing yet, or is in the middle of DDL";
    Err(Error::Unavailable(why.to_owned()))
}

/// Opens a snapshot that shows exactly the log up to the returned record, which is not before `at_least`. The last
/// resort at MySQL is to pause new writes, from sessions on `server`, if `may_pause` holds at that moment.
pub(super) async fn at_source(
    parts: &SnapshotParts,
    session: &mut Session,
    server: &ServerConfig,
    may_pause: fn(&SnapshotParts) -> bool,
    at_least: Option<Lsn>,
) -> Result<Lsn, plimsoll_node::Error> {
    let (started, is_external) = (Instant::now(), session.is_external());
    let (mut may_lock, mut lock_due) = (!is_external, started + LOCK_AFTER);
    let mut why = "the server never paused between commits";
    for attempt in (0u32..).take_while(|_| started.elapsed() < SEARCH_MAX) {
        let written = parts.log.reader().written().map(|written| written.lsn);
        let found = if session.flavor() == Flavor::Mariadb {
            Box::pin(at_mariadb(parts, session)).await?
        } else if may_lock && Instant::now() >= lock_due && may_pause(parts) {
            let found = Box::pin(under_lock(parts, server, session, may_pause)).await;
            lock_due = Instant::now() + LOCK_PAUSE;
            // An account that may not lock goes on without.
            let is_denied =
                |error: &plimsoll_node::Error| error.cause().is_some_and(server::Error::is_denial);
            may_lock = !found.as_ref().is_err_and(is_denied);
            if may_lock { found? } else { None }
        } else if attempt % 2 == 0 && !is_external && by_gtids::is_possible(session).await? {
            if attempt > 0 {
                sleep(by_gtids::PAUSE).await;
            }
            Box::pin(with_gtids(parts, session)).await?
        } else {
            Box::pin(with_rows(parts, session)).await?
        };
        if let Some(found) = found {
            // The data is the same at both records if no transaction lies between them.
            let at = at_least.map_or(found.lsn, |least| least.max(found.lsn));
            if found.next.map_or(written >= at_least, |next| at < next) {
                // Only now: the log may have moved to another server during the search.
                check_server(session, &parts.log).await?;
                return Ok(at);
            }
            // A replica may apply a commit before its source has made it visible.
            why = "a replica was ahead of it";
        }
        sleep(PAUSE).await;
    }
    Err(no_position(why))
}

async fn at_mariadb(parts: &SnapshotParts, session: &mut Session) -> Attempt {
    let unfinished = Unfinished::read(session).await?;
    let position = begin_at_mariadb(session).await?;
    logged(parts).await?;
    if !unfinished.all_visible(parts.log.reader(), position.clone()).await? {
        return Ok(None);
    }
    read_log(parts.log.reader(), move |log| find(log, &UpTo::Position(position))).await
}

async fn with_gtids(parts: &SnapshotParts, session: &mut Session) -> Attempt {
    let Some(executed) = by_gtids::open(session).await? else { return Ok(None) };
    let through = logged(parts).await?;
    read_log(parts.log.reader(), move |log| find_gtids(log, &executed, through)).await
}

async fn with_rows(parts: &SnapshotParts, session: &mut Session) -> Attempt {
    let Some(window) = by_rows::open(session).await? else { return Ok(None) };
    logged(parts).await?;
    let mut read = BTreeSet::new();
    let found = Box::pin(window.find(session, parts.log.reader(), &mut read)).await?;
    let Some(after) = found.as_ref().map(|found| found.lsn).filter(|_| !read.is_empty()) else {
        return Ok(found);
    };
    logged(parts).await?;
    let later = move |log: &LogReader| {
        Later::read(log, after, false).map_err(|_| unexpected("reading the log"))
    };
    let later = read_log(parts.log.reader(), later).await?;
    Ok(found.filter(|_| !read.iter().any(|(database, table)| later.may_redefine(database, table))))
}

async fn under_lock(
    parts: &SnapshotParts,
    server: &ServerConfig,
    session: &mut Session,
    may_pause: fn(&SnapshotParts) -> bool,
) -> Attempt {
    // Without a quorum, COMMITs that wait for their ACK would outlast the pause.
    logged(parts).await?;
    // That wait can be long.
    if !may_pause(parts) {
        return Ok(None);
    }
    let Some(position) = Box::pin(by_lock::open(session, server)).await? else { return Ok(None) };
    logged(parts).await?;
    read_log(parts.log.reader(), move |log| find(log, &UpTo::Position(position))).await
}
