//! Where a server's binlog begins and ends.

use wal::BinlogPosition;

use super::{Error, Flavor, Row, Session};
use crate::server::connection::session::text;

/// Syntax error: the server does not know this spelling.
pub(super) const SYNTAX: u16 = 1064;

/// The binlog's current end. It includes transactions that still wait for an ACK.
pub async fn binlog_end(session: &mut Session) -> Result<BinlogPosition, Error> {
    let row = status(session).await?;
    if row.is_empty() {
        return Err(Error::NoBinlog);
    }
    let offset = text(&row, 1);
    let offset = offset
        .parse()
        .map_err(|_| Error::Answer { what: "the binlog status query", found: offset.clone() })?;
    Ok(BinlogPosition::new(text(&row, 0), offset))
}

/// The status row: file, offset, … MySQL renamed the statement; MariaDB keeps the old spelling.
pub async fn status(session: &mut Session) -> Result<Row, Error> {
    let spellings: &[&str] = match session.flavor() {
        Flavor::Mysql => &["SHOW BINARY LOG STATUS", "SHOW MASTER STATUS"],
        Flavor::Mariadb => &["SHOW MASTER STATUS", "SHOW BINLOG STATUS"],
    };
    let mut refused = Error::NoBinlog;
    for spelling in spellings {
        match session.row(spelling).await {
            Err(error) if error.number() == Some(SYNTAX) => refused = error,
            done => return done.map_err(|error| error.or_privilege(WHAT, PRIVILEGES)),
        }
    }
    Err(refused)
}

const WHAT: &str = "read the binlog position";
const PRIVILEGES: &str = "REPLICATION CLIENT (MariaDB: BINLOG MONITOR)";

/// Whether the server's binlog has this position, or has purged a file of this name.
pub async fn had_position(session: &mut Session, file: &str, offset: u64) -> Result<bool, Error> {
    let files = match session.rows("SHOW BINARY LOGS").await {
        Err(error) if error.number() == Some(1381) => return Ok(false),
        files => files.map_err(|error| error.or_privilege(WHAT, PRIVILEGES))?,
    };
    let parts = |name: &str| {
        let (stem, number) = name.rsplit_once('.')?;
        Some((stem.to_owned(), number.parse::<u64>().ok()?))
    };
    let oldest = files.first().and_then(|row| parts(&text(row, 0)));
    let is_purged =
        parts(file).zip(oldest).is_some_and(|(one, oldest)| one.0 == oldest.0 && one.1 < oldest.1);
    let size =
        files.iter().find(|row| text(row, 0) == file).and_then(|row| text(row, 1).parse().ok());
    Ok(is_purged || size.is_some_and(|size: u64| offset <= size))
}

/// The oldest binlog file that the server still has.
pub async fn first_binlog_file(session: &mut Session) -> Result<String, Error> {
    match session.row("SHOW BINARY LOGS").await {
        Ok(row) if row.is_empty() => Err(Error::NoBinlog),
        Ok(row) => Ok(text(&row, 0)),
        // 1381: the server was not started with binary logging.
        Err(error) if error.number() == Some(1381) => Err(Error::NoBinlog),
        Err(error) => Err(error.or_privilege(WHAT, PRIVILEGES)),
    }
}
