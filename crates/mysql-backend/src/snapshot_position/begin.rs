//! Begins the transaction that holds a snapshot.

use plimsoll_mysql::server::Session;
use plimsoll_node::Error;
use wal::BinlogPosition;

use crate::verify::unexpected;

pub(super) const OPEN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";

/// Opens a snapshot without determining its position. Ends any previous one.
pub async fn begin(session: &mut Session) -> Result<(), Error> {
    session.execute("ROLLBACK").await?;
    session.execute(OPEN).await?;
    Ok(())
}

/// Opens a snapshot on MariaDB, and returns its binlog position: everything that ends at or before
/// it is shown, and nothing else. The exception is an XA COMMIT that is still running (`xa_commit`).
///
/// Fails if the server writes no binlog.
pub async fn begin_at_mariadb(session: &mut Session) -> Result<BinlogPosition, Error> {
    begin(session).await?;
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
        _ => Err(unexpected("Binlog_snapshot_position")),
    }
}
