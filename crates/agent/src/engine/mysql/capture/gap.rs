//! The operator's request to continue the log after a gap (`plimsoll resync`, I17).
//!
//! The request is a file, which stays until the log has the gap's marker.

use std::path::Path;

use plimsoll_node::Error;
use plimsoll_node::explain::Code;
use wal::{Disk, Lsn, SourceContext};

const FILE: &str = "resync-after.json";

/// The alarms after which nothing else lets capture go on.
pub const CAUSES: [Code; 4] =
    [Code::BINLOG_PURGED, Code::BINLOG_POSITION, Code::LOST_ITS_TAIL, Code::OTHER_SERVER];

/// `end` is the log's last record.
pub(crate) fn request(data_dir: &Path, end: Lsn) -> Result<(), wal::Error> {
    Disk::system().replace(&data_dir.join(FILE), end.get().to_string().as_bytes())
}

/// Whether the next epoch must begin with a gap. Any transaction after the request shows that it is settled.
pub(crate) fn is_due(data_dir: &Path, context: &SourceContext) -> Result<bool, Error> {
    let text = Disk::system().read(&data_dir.join(FILE));
    let text = text.map_err(plimsoll_replication::log::Error::Log)?;
    let Some(after) = text.and_then(|text| serde_json::from_slice::<Lsn>(&text).ok()) else {
        return Ok(false);
    };
    Ok(context.last_transaction.as_ref().is_none_or(|(lsn, _)| *lsn <= after))
}

/// Once the marker is committed.
pub(crate) fn settle(data_dir: &Path) -> Result<(), Error> {
    super::remove(data_dir, FILE)
}
