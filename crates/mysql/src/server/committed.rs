//! Which transactions of its binlog a server has committed in the engine, and how a binlog file ended.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::BinlogPosition;

use super::{Error, Flavor, Session, Variables, binlog_end, executed_gtids, quote, text};
use crate::binlog::MysqlGtidSet;
use crate::binlog::commit::Commit;

/// SHOW BINLOG EVENTS met an event that was written only in part.
const UNREADABLE_EVENT: u16 = 1220;

/// An upper bound of what a server has committed.
// A client gets OK only after the engine's commit, so none has got it for a transaction outside this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "CommittedTransactions")]
pub enum Committed {
    /// A binlog position.
    UpTo(BinlogPosition),
    /// MySQL's `gtid_executed`.
    Gtids(String),
}

impl Committed {
    /// Asks the server. Does not wait behind COMMITs that wait for an ACK.
    pub async fn read(session: &mut Session) -> Result<Committed, Error> {
        if session.flavor() == Flavor::Mysql {
            return Ok(match session.value("SELECT @@GLOBAL.gtid_mode").await?.as_deref() {
                Some("ON") => Committed::Gtids(executed_gtids(session).await?),
                _ => Committed::UpTo(binlog_end(session).await?),
            });
        }
        let rows = session.rows("SHOW STATUS LIKE 'Binlog_snapshot%'").await?;
        let status: Variables = rows.iter().map(|row| (text(row, 0), text(row, 1))).collect();
        let offset = status.get("binlog_snapshot_position").and_then(|text| text.parse().ok());
        let (file, offset) = status.get("binlog_snapshot_file").zip(offset).ok_or_else(|| {
            Error::Answer { what: "Binlog_snapshot_position", found: format!("{status:?}") }
        })?;
        Ok(Committed::UpTo(BinlogPosition::new(file, offset)))
    }

    /// Whether `commit` is inside the bound. `true` if that is unknown.
    pub fn includes(&self, commit: &Commit) -> bool {
        match self {
            Committed::UpTo(position) => commit.end <= *position,
            Committed::Gtids(set) => match (set.parse::<MysqlGtidSet>(), &commit.gtid) {
                (Ok(set), Some(gtid)) => set.contains(gtid),
                _ => true,
            },
        }
    }
}

/// Whether the server crashed in the file whose last transaction ends at `last`: it writes to a newer
/// file now, and closed that one with neither a Stop nor a Rotate event.
pub async fn crashed_after(session: &mut Session, last: &BinlogPosition) -> Result<bool, Error> {
    if binlog_end(session).await?.file == last.file {
        return Ok(false);
    }
    let sql = format!("SHOW BINLOG EVENTS IN {} FROM {} LIMIT 100", quote(&last.file), last.offset);
    match session.rows(sql).await {
        Ok(rows) => Ok(!rows.iter().any(|row| matches!(&*text(row, 2), "Stop" | "Rotate"))),
        Err(error) if error.number() == Some(UNREADABLE_EVENT) => Ok(true),
        Err(error) => Err(error),
    }
}
