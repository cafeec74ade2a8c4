//! Finds out which transactions the source's server has made visible, for a router that wants to read there.
//!
//! A transaction is visible at the source only after our ACK has arrived, and a partly acknowledged group only after
//! the next ACK, so replicas may make it visible earlier. A dedicated session therefore asks the server whether the
//! last transaction that this epoch acknowledged is visible. MariaDB reports a new snapshot's binlog position. MySQL
//! reports its executed GTIDs, or how many anonymous transactions are committing. Neither waits for a COMMIT.
//!
//! The server is queried only while a router wants to read there.

use std::time::Duration;

use plimsoll_mysql::server::{Flavor, Session, quote, text};
use plimsoll_mysql_backend::snapshot_position::xa_commit::Unfinished;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::freshness::{Named, VisiblePoint};
use tokio::time::{sleep, timeout};
use wal::{Gtid, Timestamp};

use crate::engine::mysql::parts::MysqlParts;
use crate::state::Released;

/// A server that does not answer within this time serves no other reader either.
const ANSWER: Duration = Duration::from_secs(5);
/// A session that is unused for this long is closed.
const IDLE: Duration = Duration::from_secs(10);
/// The interval between checks while the ACK is in transit.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// After a session was lost.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs until it is dropped with its role.
pub(crate) async fn run(parts: MysqlParts, server: ServerConfig) {
    let visibility = &parts.freshness.visibility;
    let mut wanted = visibility.wanted();
    let mut session = None;
    loop {
        let more = wanted.wait_for(|wanted| *wanted > visibility.now().up_to);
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
    // Wait for this epoch's quorum. A former source that is partitioned blocks here.
    let mut applied = parts.applied.watch();
    let released = applied.wait_for(|applied| applied.map(|(_, timestamp)| timestamp) >= goal);
    if released.await.is_err() {
        return Ok(());
    }
    let released = || parts.shared.ack_state().released;
    let Some(Released { epoch, lsn, timestamp }) = released() else {
        sleep(POLL_INTERVAL).await;
        return Ok(());
    };
    let Some(last) = parts.freshness.names.last(lsn) else {
        sleep(POLL_INTERVAL).await;
        return Ok(());
    };
    let session = match session {
        Some(session) => session,
        None => session.insert(Session::open(server, ANSWER).await?),
    };
    while !shows(session, parts, &last).await? {
        sleep(POLL_INTERVAL).await;
    }
    if released().is_some_and(|now| now.epoch == epoch) {
        let life = u64::from(epoch.get());
        parts.freshness.visibility.set(VisiblePoint { life, up_to: Some(timestamp) });
    }
    Ok(())
}

/// Whether a read that starts now sees `last`, and so everything before it.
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
