//! How far the source has acknowledged its server's transactions.

use std::time::Duration;

use plimsoll_replication::report::CommitTotals;
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use tokio::time::Instant;
use wal::{BinlogPosition, Epoch, Lsn, Timestamp};

use super::binlog_file::CurrentFile;

/// What the source has acknowledged. It changes with every ACK, so it is polled and not watched.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct AckState {
    /// Source only: the last acknowledged record, which a token covers.
    pub released: Option<Released>,
    /// Source only: the last acknowledged binlog position.
    #[serde(serialize_with = "as_text")]
    #[schemars(with = "Option<String>")]
    pub acknowledged: Option<BinlogPosition>,
    /// When a record was last released. An idle source commits a heartbeat each second.
    #[serde(skip)]
    pub at: Option<Instant>,
    /// When the server last sent a transaction, or a chunk of one, in this epoch; and its record.
    #[serde(skip)]
    pub received: Option<(Instant, Lsn)>,
    /// At an external source: when its last write arrived, or else when the epoch began. A provider's own do not count.
    /// At a PostgreSQL replica: when a write last changed its tables.
    #[serde(skip)]
    pub client_write: Option<Instant>,
    /// The binlog file that capture reads.
    #[serde(skip)]
    pub file: CurrentFile,
    /// The server reads no ACKs now, so they would only fill the socket.
    #[serde(skip)]
    pub semi_sync_off: bool,
    /// For the dashboard's charts.
    #[serde(skip)]
    pub totals: CommitTotals,
}

/// Three heartbeats are missing.
pub(crate) const FRESH_FOR: Duration = Duration::from_secs(3);

impl AckState {
    /// Whether a record was released within [`FRESH_FOR`].
    pub fn is_fresh(&self) -> bool {
        self.released.is_some() && self.at.is_some_and(|at| at.elapsed() < FRESH_FOR)
    }
}

/// An acknowledged record of the current epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct Released {
    pub epoch: Epoch,
    pub lsn: Lsn,
    pub timestamp: Timestamp,
}

fn as_text<S: Serializer>(position: &Option<BinlogPosition>, to: S) -> Result<S::Ok, S::Error> {
    position.as_ref().map(BinlogPosition::to_string).serialize(to)
}
