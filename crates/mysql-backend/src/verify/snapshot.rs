//! Opening the source's snapshot, and proving which transactions it shows.
//!
//! MariaDB reports the snapshot's binlog position. MySQL does not, so the agent stops acknowledging for a few
//! milliseconds. Nothing after the last ACK becomes visible (AFTER_SYNC), so once the server has executed the last
//! acknowledged GTID, its data cannot change.

use std::time::Duration;

use plimsoll_mysql::server::{self, Flavor, Session, quote};
use plimsoll_node::Error;
use plimsoll_node::explain::Code;
use wal::{BinlogPosition, Gtid};

use super::error;

/// The longest that COMMITs are held up while MySQL quiesces.
const QUIESCE_TIMEOUT: Duration = Duration::from_millis(30);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(super) const OPEN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";

/// Opens a snapshot without determining its position. Ends any previous one.
pub async fn open(session: &mut Session) -> Result<(), Error> {
    session.execute("ROLLBACK").await?;
    session.execute(OPEN).await?;
    Ok(())
}

/// Opens a snapshot on MariaDB, and returns its binlog position: everything that ends at or before
/// it is shown, and nothing else. The exception is an XA COMMIT that is still running (`xa_commit`).
///
/// Fails if the server writes no binlog.
pub async fn open_mariadb(session: &mut Session) -> Result<BinlogPosition, Error> {
    open(session).await?;
    let rows = session.rows("SHOW STATUS LIKE 'Binlog\\_snapshot\\_%'").await?;
    let value = |name: &str| {
        let text = |bytes: &Option<Vec<u8>>| {
            String::from_utf8_lossy(bytes.as_deref().unwrap_or_default()).into_owned()
        };
        let row = rows.iter().find(|row| row.first().map(text).as_deref() == Some(name))?;
        row.get(1).map(text)
    };
    let file = value("Binlog_snapshot_file").filter(|file| !file.is_empty());
    let offset = value("Binlog_snapshot_position").and_then(|offset| offset.parse().ok());
    match (file, offset) {
        (Some(file), Some(offset)) => Ok(BinlogPosition::new(file, offset)),
        _ => Err(error::unexpected("Binlog_snapshot_position")),
    }
}

/// Fails if a MySQL server lacks the settings that are needed to find a snapshot's position.
pub async fn check_mysql(session: &mut Session) -> Result<(), Error> {
    if session.flavor() != Flavor::Mysql {
        return Ok(());
    }
    let gtid_mode = session.value("SELECT @@GLOBAL.gtid_mode").await?.unwrap_or_default();
    let ordered = session.value("SELECT @@GLOBAL.binlog_order_commits").await?.unwrap_or_default();
    if gtid_mode != "ON" || ordered != "1" {
        return Err(Error::fatal(
            Code::VERIFY_NO_GTIDS,
            format!(
                "verification needs gtid_mode=ON and binlog_order_commits=ON at the source to find a \
             snapshot's position; it has gtid_mode={gtid_mode} and binlog_order_commits={ordered}"
            ),
        ));
    }
    Ok(())
}

/// Opens a snapshot on MySQL while ACKs are paused. `last` is the last acknowledged transaction. Returns `false` if
/// the server did not quiesce: the ACK may have ended inside a commit group, which then waits for the next one.
pub async fn open_mysql(session: &mut Session, last: Option<&Gtid>) -> Result<bool, Error> {
    session.execute("ROLLBACK").await?;
    let alone = server::semi_sync(session).await?;
    if !alone.is_some_and(|now| now.enabled && now.active && now.clients == 1) {
        return Ok(false);
    }
    let Some(before) = wait_until_executed(session, last).await? else { return Ok(false) };
    session.execute(OPEN).await?;
    Ok(session.value(EXECUTED).await?.as_deref() == Some(before.as_str()))
}

const EXECUTED: &str = "SELECT @@GLOBAL.gtid_executed";

/// Waits until the server has executed `last`, and returns its `gtid_executed`.
async fn wait_until_executed(
    session: &mut Session,
    last: Option<&Gtid>,
) -> Result<Option<String>, Error> {
    let until = tokio::time::Instant::now() + QUIESCE_TIMEOUT;
    loop {
        let has = match last {
            Some(last) => {
                let last = quote(&last.to_string());
                let sql = format!("SELECT GTID_SUBSET({last},@@GLOBAL.gtid_executed)");
                session.value(sql).await?.as_deref() == Some("1")
            }
            None => true,
        };
        if has {
            return Ok(session.value(EXECUTED).await?);
        }
        if tokio::time::Instant::now() >= until {
            return Ok(None);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
