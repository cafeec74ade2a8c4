//! Saves the GTIDs that the source had executed at a committed record of the log.
//!
//! The log alone does not know the transactions from before its beginning, or those that retention has
//! deleted. `purge` needs both to tell them from transactions that were never shipped.

use std::path::Path;

use plimsoll_mysql::binlog::GtidState;
use plimsoll_mysql::server::{self, Flavor, Session};
use plimsoll_mysql_backend::gtids;
use serde::{Deserialize, Serialize};
use wal::{Disk, Epoch, LogReader, Lsn};

pub(crate) const FILE: &str = "gtid-baseline.json";

/// The file's content.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Baseline {
    pub server_uuid: String,
    pub epoch: Epoch,
    pub lsn: Lsn,
    /// Each is in the log up to `lsn`, or older than the log. `None` with GTIDs off.
    pub gtids: Option<String>,
}

impl Baseline {
    /// The saved record and GTIDs, if they belong to this server and this log. A forced promotion can
    /// have replaced the record.
    pub fn load(
        folder: &Path,
        uuid: &str,
        log: &LogReader,
    ) -> Result<Option<(Lsn, GtidState)>, wal::Error> {
        let text = Disk::system().read(&folder.join(FILE))?;
        let saved = text.and_then(|text| serde_json::from_slice::<Baseline>(&text).ok());
        let Some(saved) = saved.filter(|saved| saved.server_uuid == uuid) else { return Ok(None) };
        let in_log = match log.point_at(saved.lsn)? {
            Some(point) => point.epoch == saved.epoch,
            None => Some(saved.lsn) < log.first_lsn(),
        };
        let gtids = saved.gtids.filter(|_| in_log).and_then(|gtids| gtids.parse().ok());
        Ok(gtids.map(|gtids| (saved.lsn, gtids)))
    }
}

/// The server's GTID state; `None` if it can commit transactions without a GTID.
pub(crate) async fn server_gtids(
    session: &mut Session,
) -> Result<Option<GtidState>, server::Error> {
    let sql = match session.flavor() {
        Flavor::Mysql => "SELECT IF(@@GLOBAL.gtid_mode = 'ON', @@GLOBAL.gtid_executed, NULL)",
        Flavor::Mariadb => "SELECT @@GLOBAL.gtid_binlog_state",
    };
    session.value(sql).await?.map(gtids::server::parse).transpose()
}
