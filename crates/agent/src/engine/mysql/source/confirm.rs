//! Confirms for a router that the quorum has everything that the source's server has committed.
//!
//! Needed only for a commit whose GTID the router does not learn. Concurrent requests share one query.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::binlog::GtidSet;
use plimsoll_mysql::server::{self, Flavor, Session, own_gtid, text};
use plimsoll_mysql_backend::snapshot_position::begin_at_mariadb;
use plimsoll_node::freshness::Named;
use tokio::sync::Mutex;
use tokio::time::Instant;
use wal::{Gtid, Timestamp};

use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::session::CONNECT;

/// A session that is unused for this long is closed.
const IDLE: Duration = Duration::from_secs(10);

/// One for all routers.
#[derive(Clone, Default)]
pub(crate) struct Confirming(Arc<Mutex<Checker>>);

#[derive(Default)]
struct Checker {
    session: Option<Session>,
    /// When the last successful check began, and its result.
    confirmed: Option<(Instant, Timestamp)>,
}

impl Confirming {
    /// Never returns.
    pub async fn close_when_idle(self) {
        loop {
            tokio::time::sleep(IDLE).await;
            let mut checker = self.0.lock().await;
            if checker.confirmed.is_none_or(|(began, _)| began.elapsed() >= IDLE) {
                checker.session = None;
            }
        }
    }

    pub async fn confirm(&self, parts: &MysqlParts) -> Option<Timestamp> {
        let asked = Instant::now();
        let mut checker = self.0.lock().await;
        if let Some((_, timestamp)) = checker.confirmed.filter(|(began, _)| *began > asked) {
            return Some(timestamp);
        }
        let began = Instant::now();
        let epoch = parts.shared.ack_state().released?.epoch;
        let mut session = match checker.session.take() {
            Some(session) => session,
            None => Session::open(&parts.config.server()?.connection, CONNECT).await.ok()?,
        };
        if was_reset(parts, &mut session).await.ok()? {
            return None;
        }
        let covered = is_covered(parts, &mut session).await.ok()?;
        checker.session = Some(session);
        if !covered {
            parts.catch_up.wait_always().await;
        }
        let released = parts.shared.ack_state().released.filter(|now| now.epoch == epoch)?;
        checker.confirmed = Some((began, released.timestamp));
        Some(released.timestamp)
    }
}

fn acknowledged(parts: &MysqlParts) -> Option<Named> {
    let released = parts.shared.ack_state().released?;
    parts.freshness.names.last(released.lsn)
}

/// Whether the binlog has lost the last acknowledged transaction. New commits then have old positions and GTIDs.
async fn was_reset(
    parts: &MysqlParts,
    session: &mut Session,
) -> Result<bool, plimsoll_node::Error> {
    let Some(last) = acknowledged(parts) else { return Ok(false) };
    if session.flavor() == Flavor::Mysql {
        return Ok(server::binlog_end(session).await? < last.end);
    }
    // MariaDB's binlog status can wait for a COMMIT.
    let logged = session.value("SELECT @@GLOBAL.gtid_binlog_pos").await?.unwrap_or_default();
    let logged = logged.parse::<GtidSet>().ok();
    Ok(last.gtid.is_some_and(|gtid| !logged.is_some_and(|logged| logged.contains(&gtid))))
}

/// The usual case: the server has made nothing visible after the last acknowledged transaction. Other sessions'
/// waiting COMMITs neither count nor delay the answer.
async fn is_covered(
    parts: &MysqlParts,
    session: &mut Session,
) -> Result<bool, plimsoll_node::Error> {
    if session.flavor() == Flavor::Mariadb {
        let visible = begin_at_mariadb(session).await?;
        session.execute("ROLLBACK").await?;
        return Ok(acknowledged(parts).is_some_and(|last| visible <= last.end));
    }
    let row = session.row(own_gtid::QUERY).await?;
    let visible = own_gtid::last(&text(&row, 0), &text(&row, 1));
    Ok(match (visible, acknowledged(parts).and_then(|last| last.gtid)) {
        (
            Some(Gtid::Mysql { uuid, number, .. }),
            Some(Gtid::Mysql { uuid: of, tag, number: up_to }),
        ) => uuid == of && tag.is_empty() && number <= up_to,
        _ => false,
    })
}
