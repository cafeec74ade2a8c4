//! Finds out what the source's server shows, for a router that wants to read there.
//!
//! A transaction is seen at the source only after our ACK has reached it, and a group that was acknowledged
//! in part not before the next one: replicas may show it earlier. So the server itself is asked, through a
//! session of its own, whether it shows the last transaction that this epoch has released. MariaDB says
//! where a new snapshot stands in the binlog, MySQL which GTIDs it has executed, or how many transactions
//! without one are committing; neither waits for a COMMIT.
//!
//! Nobody asks while nobody wants to read there.

use std::time::Duration;

use plimsoll_mysql::server::{Flavor, Session, quote, text};
use plimsoll_mysql_backend::verify;
use plimsoll_mysql_backend::verify::xa_commit::Unfinished;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::freshness::{Named, Shows};
use tokio::time::{sleep, timeout};
use wal::{Gtid, Timestamp};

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
) -> Result<(), plimsoll_node::Error> {
    // Released by this epoch's quorum: an old source that is cut off waits here.
    let mut applied = parts.applied.watch();
    let released = applied.wait_for(|applied| applied.map(|(_, timestamp)| timestamp) >= goal);
    if released.await.is_err() {
        return Ok(());
    }
    let released = || parts.shared.ack_state().released;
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
    while !shows(session, parts, &last).await? {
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
    parts: &MysqlParts,
    last: &Named,
) -> Result<bool, plimsoll_node::Error> {
    if session.flavor() == Flavor::Mariadb {
        let unfinished = Unfinished::read(session).await?;
        let reached = unfinished.position >= last.end;
        return Ok(reached && unfinished.all_visible(parts.log.reader(), last.end.clone()).await?);
    }
    let gtid = quote(&last.gtid.as_ref().map(Gtid::to_string).unwrap_or_default());
    let sql = format!("SELECT @@binlog_order_commits, GTID_SUBSET({gtid},@@GLOBAL.gtid_executed)");
    let row = session.row(sql).await?;
    let later = match (text(&row, 0) == "1", &last.gtid) {
        (true, Some(_)) => return Ok(text(&row, 1) == "1"),
        (true, None) => parts.freshness.names.anonymous_after(last.lsn),
        // Without an order of commits, only a moment without any is proof.
        (false, _)
            if session.value("SELECT @@GLOBAL.gtid_owned = ''").await?.as_deref() == Some("1") =>
        {
            0
        }
        (false, _) => return Ok(false),
    };
    // This counts the sessions between their write to the binlog and their commit. While `last` is uncommitted, so are
    // all later transactions, and one session's commit writes at most two.
    let row = session.row("SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'").await?;
    Ok(text(&row, 1).parse().is_ok_and(|committing: usize| committing <= later / 2))
}
