//! Saves the GTIDs that the source had executed at a committed record of the log.
//!
//! The log alone does not know the transactions from before its beginning, or those that retention has
//! deleted. `purge` needs both to tell them from transactions that were never shipped.

use std::path::Path;
use std::time::Duration;

use plimsoll_mysql::binlog::GtidState;
use plimsoll_mysql::server::{self, Family, Session};
use plimsoll_node::cluster::causes;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use wal::{Disk, Epoch, LogReader, Lsn};

use super::reader::Reader;
use crate::source::acknowledge::{FromStamper, reaches};
use crate::source::enable_writes::Reached;
use crate::{Error, Parts, replica};

const FILE: &str = "gtid-baseline.json";

/// The log covers the time since the last save, so this only has to be shorter than its retention.
const PERIOD: Duration = Duration::from_secs(60);

/// The file's content.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Baseline {
    server_uuid: String,
    epoch: Epoch,
    lsn: Lsn,
    /// Each is in the log up to `lsn`, or older than the log. `None` with GTIDs off.
    gtids: Option<String>,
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
    let sql = match session.family() {
        Family::Mysql => "SELECT IF(@@GLOBAL.gtid_mode = 'ON', @@GLOBAL.gtid_executed, NULL)",
        Family::Mariadb => "SELECT @@GLOBAL.gtid_binlog_state",
    };
    let Some(found) = session.value(sql).await? else { return Ok(None) };
    found.parse().map(Some).map_err(|_| server::Error::Answer { what: "its GTID state", found })
}

/// Keeps the baseline current during one epoch. No COMMIT waits for it.
pub(crate) struct Saver {
    pub parts: Parts,
    pub reader: Reader,
    pub epoch: Epoch,
    pub reached: watch::Sender<Reached>,
    pub counter: mpsc::Sender<FromStamper>,
}

impl Saver {
    /// Runs until it is dropped.
    pub async fn run(self) -> Result<(), Error> {
        loop {
            if let Err(error) = self.save().await {
                tracing::info!(error = causes(&error), "the GTID baseline was not saved");
            }
            tokio::time::sleep(PERIOD).await;
        }
    }

    async fn save(&self) -> Result<(), Error> {
        let mut reached = self.reached.subscribe();
        // Without a quorum, MariaDB's SHOW MASTER STATUS would hang behind waiting COMMITs.
        reached.changed().await.map_err(|_| Error::RoleTask)?;
        let now = reached.borrow().clone();
        let captured = now.as_ref().map(|(at, _)| at.clone());
        self.committed(now).await?;
        let mut session =
            Session::connect(&self.reader.server.connection, replica::role::CONNECT).await?;
        // In this order, all of the GTIDs lie before the position.
        let gtids = server_gtids(&mut session).await?.map(|gtids| gtids.to_string());
        let end = server::binlog_end(&mut session).await?;
        session.close().await;
        if Some(&end) < captured.as_ref() {
            // The binlog was reset: these GTIDs are not the log's.
            return Ok(());
        }
        let read = |reached: &Reached| reached.as_ref().is_some_and(|(at, _)| *at >= end);
        let found = reached.wait_for(read).await.map_err(|_| Error::RoleTask)?.clone();
        drop(reached);
        let lsn = self.committed(found).await?;
        let baseline =
            Baseline { server_uuid: self.reader.uuid.clone(), epoch: self.epoch, lsn, gtids };
        let text = serde_json::to_vec(&baseline).expect("plain data");
        let path = self.parts.config.data_dir.join(FILE);
        let written = tokio::task::spawn_blocking(move || Disk::system().replace(&path, &text));
        Ok(written
            .await
            .map_err(|_| Error::RoleTask)?
            .map_err(plimsoll_replication::log::Error::Log)?)
    }

    async fn committed(&self, reached: Reached) -> Result<Lsn, Error> {
        let lsn = reached.map_or(Lsn::FIRST, |(_, last)| last);
        reaches(&self.counter, FromStamper::WhenCommitted, lsn).await?;
        Ok(lsn)
    }
}
