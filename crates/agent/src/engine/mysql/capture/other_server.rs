//! Continues the log by GTID at another server, after a failover that someone else has made (I17).
//!
//! Capture starts at that server's first transaction that the log lacks. A replica may have committed in another order
//! than its source, so some of the later ones can be in the log already. [`Repeats`] leaves those out.

use std::path::Path;

use plimsoll_mysql::binlog::{GtidSet, GtidState, first_gtid};
use plimsoll_mysql::server::external::Writes;
use plimsoll_mysql::server::{self, Flavor, Session};
use plimsoll_mysql::tail::Tailed;
use plimsoll_mysql_backend::gtids::{self, record::ExecutedSet};
use plimsoll_node::Error;
use plimsoll_node::explain::Code;
use serde::{Deserialize, Serialize};
use wal::{BinlogPosition, Disk, Gtid};

use super::gtid_baseline::server_gtids;
use super::reader::Reader;
use crate::error;

const FILE: &str = "repeated-gtids.json";

/// The transactions that a server's binlog may have after the place where capture began, and the log before it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Repeats {
    server_uuid: String,
    gtids: GtidState,
    /// The server had them all by this position.
    until: BinlogPosition,
    /// The chunks of one of them are coming.
    #[serde(skip)]
    in_chunks: bool,
}

impl Repeats {
    pub fn load(data_dir: &Path, uuid: &str) -> Result<Option<Repeats>, Error> {
        let text = Disk::system().read(&data_dir.join(FILE));
        let text = text.map_err(plimsoll_replication::log::Error::Log)?;
        let stored = text.map(|text| serde_json::from_slice::<Repeats>(&text)).transpose();
        Ok(stored
            .map_err(|error| error::state_file(error.into()))?
            .filter(|it| it.server_uuid == uuid))
    }

    /// After a gap, positions and GTIDs may be used again.
    pub fn forget(data_dir: &Path) -> Result<(), Error> {
        super::remove(data_dir, FILE)
    }

    fn store(&self, data_dir: &Path) -> Result<(), Error> {
        let json = serde_json::to_vec(self).expect("plain data");
        let stored = Disk::system().replace(&data_dir.join(FILE), &json);
        Ok(stored.map_err(plimsoll_replication::log::Error::Log)?)
    }

    /// Whether the log has it already. `reached` is the end of the last whole transaction. [pure]
    pub fn includes(&mut self, tailed: &Tailed, reached: &BinlogPosition) -> bool {
        let is_logged = |gtid: &Gtid| self.gtids.contains(gtid);
        match tailed {
            Tailed::Transaction(one, _) => {
                one.end <= self.until && one.gtid.as_ref().is_some_and(is_logged)
            }
            Tailed::Piece(events) => {
                if let Some(gtid) = first_gtid(events) {
                    self.in_chunks = *reached < self.until && is_logged(&gtid);
                }
                self.in_chunks
            }
            Tailed::LastPiece(..) => std::mem::take(&mut self.in_chunks),
            _ => false,
        }
    }
}

/// MariaDB's `gtid_slave_pos`; nothing on MySQL.
pub(crate) async fn replicated(session: &mut Session) -> Result<GtidState, server::Error> {
    if session.flavor() == Flavor::Mysql {
        return Ok(GtidState::default());
    }
    gtids::server::parse(session.value("SELECT @@GLOBAL.gtid_slave_pos").await?.unwrap_or_default())
}

/// Fails if the server has applied transactions that neither `logged` nor its binlog has. A dump would not show that.
pub(crate) async fn check_nothing_unlogged(
    session: &mut Session,
    logged: &GtidState,
) -> Result<(), Error> {
    if Writes::read(session).await?.logs_replicated {
        return Ok(());
    }
    let missing = match session.flavor() {
        Flavor::Mysql => {
            let purged = session.value("SELECT @@GLOBAL.gtid_purged").await?.unwrap_or_default();
            gtids::server::parse(purged)?.without(logged)
        }
        Flavor::Mariadb => {
            let (applied, reached) = (replicated(session).await?, logged.domains());
            let later: GtidState = applied.mariadb().filter(|it| !reached.contains(it)).collect();
            later.without(&server_gtids(session).await?.unwrap_or_default())
        }
    };
    let text = format!(
        "the source has transactions that are neither in the log nor in its binlog: {missing}. It has purged \
         them, or has applied them as a replica without log_slave_updates"
    );
    if missing.is_empty() { Ok(()) } else { Err(Error::fatal(Code::BINLOG_PURGED, text)) }
}

/// Where the log continues in the binlog of `reader`'s server. `logged` is the log's set, if each transaction has a GTID.
///
/// # Errors
/// The server lacks transactions of the log, or has purged some that the log lacks.
pub(crate) async fn find_start(
    reader: &mut Reader,
    session: &mut Session,
    logged: Option<ExecutedSet>,
    data_dir: &Path,
) -> Result<BinlogPosition, Error> {
    let refused = |why: String| {
        let text = format!("the source's address leads to another server, {}, {why}", reader.uuid);
        Error::fatal(Code::OTHER_SERVER, text)
    };
    let logged = logged.filter(|set| !set.recovering);
    let Some((ExecutedSet { gtids: ours, .. }, mut theirs)) =
        logged.zip(server_gtids(session).await?)
    else {
        return Err(refused(
            "and without GTIDs on both nothing shows where the log continues there".into(),
        ));
    };
    let (start, needed) = match session.flavor() {
        Flavor::Mysql => (GtidSet::Mysql(ours.mysql().clone()), ours.clone()),
        Flavor::Mariadb => {
            // A replica may know only each domain's last GTID, and not have it in its binlog.
            theirs.merge(&replicated(session).await?);
            (GtidSet::Mariadb(ours.domains()), ours.domains().iter().collect())
        }
    };
    if let Some(lacking) = needed.not_in(&theirs) {
        return Err(refused(format!("which lacks transactions that the log has: {lacking}")));
    }
    check_nothing_unlogged(session, &ours).await?;
    let until = server::binlog_end(session).await?;
    let position = reader.first_not_in(start, &until).await?;
    Repeats { server_uuid: reader.uuid.clone(), gtids: ours, until, in_chunks: false }
        .store(data_dir)?;
    tracing::info!(server = reader.uuid, %position, "following another server by GTID");
    Ok(position)
}
