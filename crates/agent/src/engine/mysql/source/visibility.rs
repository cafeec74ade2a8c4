//! Finds out what the source's server shows, for a router that wants to read there.
//!
//! A transaction is seen at the source only after our ACK has reached it, and a group that was acknowledged
//! in part not before the next one: replicas may show it earlier. So the server itself is asked, through a
//! session of its own, whether it shows the last transaction that this reign has released. MariaDB says
//! where a new snapshot stands in the binlog, MySQL which GTIDs it has executed; neither waits for a
//! COMMIT.
//!
//! Nobody asks while nobody wants to read there.

use std::time::Duration;

use plimsoll_mysql::server::{Family, Session, quote};
use plimsoll_mysql_backend::verify::xa_commit::Unfinished;
use plimsoll_mysql_backend::verify::{self, snapshot};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::freshness::{Named, Shows};
use tokio::time::{sleep, timeout};
use wal::{LogReader, Timestamp};

use crate::engine::mysql::parts::MysqlParts;
use crate::state::Released;

/// A server that does not answer within this shows nothing to anybody else either.
const ANSWER: Duration = Duration::from_secs(5);
/// A session that nobody needed for so long is closed.
const IDLE: Duration = Duration::from_secs(10);
/// Between looks: the ACK is on its way.
const LOOK: Duration = Duration::from_millis(1);
/// After a session was lost.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs until it is dropped with its role.
pub(crate) async fn run(parts: MysqlParts, server: ServerConfig) {
    let shown = &parts.freshness.shown;
    let mut wanted = shown.wanted();
    let mut session = None;
    loop {
        let more = wanted.wait_for(|wanted| *wanted > shown.now().up_to);
        let goal = match timeout(IDLE, more).await {
            Ok(Ok(goal)) => *goal,
            Ok(Err(_)) => return,
            Err(_) => {
                session = None;
                continue;
            }
        };
        if let Err(error) = find_out(&parts, &server, goal, &mut session).await {
            tracing::debug!(
                error = causes(&error),
                "cannot check which transactions are visible at the source"
            );
            session = None;
            sleep(PAUSE).await;
        }
    }
}

async fn find_out(
    parts: &MysqlParts,
    server: &ServerConfig,
    goal: Option<Timestamp>,
    session: &mut Option<Session>,
) -> Result<(), verify::Error> {
    // Released by this reign's quorum: an old source that is cut off waits here.
    let mut applied = parts.applied.watch();
    let released = applied.wait_for(|applied| applied.map(|(_, timestamp)| timestamp) >= goal);
    if released.await.is_err() {
        return Ok(());
    }
    let released = || parts.shared.let_go().released;
    let Some(Released { epoch, lsn, timestamp }) = released() else {
        sleep(LOOK).await;
        return Ok(());
    };
    let Some(last) = parts.freshness.names.last(lsn) else {
        sleep(LOOK).await;
        return Ok(());
    };
    let session = match session {
        Some(session) => session,
        None => session.insert(Session::open(server, ANSWER).await?),
    };
    while !shows(session, parts.log.reader(), &last).await? {
        sleep(LOOK).await;
    }
    if released().is_some_and(|now| now.epoch == epoch) {
        let life = u64::from(epoch.get());
        parts.freshness.shown.set(Shows { life, up_to: Some(timestamp) });
    }
    Ok(())
}

/// Whether whoever reads now sees `last`, and with it everything before it.
async fn shows(
    session: &mut Session,
    log: &LogReader,
    last: &Named,
) -> Result<bool, verify::Error> {
    if session.family() == Family::Mariadb {
        let unfinished = Unfinished::read(session).await?;
        let reached = unfinished.position >= last.end;
        return Ok(reached && unfinished.all_visible(log, last.end.clone()).await?);
    }
    snapshot::check_mysql(session).await?;
    // Nothing has been committed yet.
    let Some(gtid) = &last.gtid else { return Ok(true) };
    let sql = format!("SELECT GTID_SUBSET({},@@GLOBAL.gtid_executed)", quote(&gtid.to_string()));
    Ok(session.value(sql).await?.as_deref() == Some("1"))
}
