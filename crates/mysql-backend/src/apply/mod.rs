//! Applies the log to a replica's server.
//!
//! In: the log, `visible` (the last record that is committed and matched here), a server. Out: the server's data, and
//! [`Applied`]: the applier's position and state. Each row reaches the server as it was logged, through `BINLOG`, in
//! the same server transaction as the checkpoint row.
//!
//! Invariants: nothing above `visible` is committed (I4). Each transaction is applied once, across any crash (I8).
//! Every event is applied, or the applier stops with its position and the server's error (I9). Transactions are
//! applied whole and in log order; they may be batched (I12). A change that cannot share a transaction with the
//! checkpoint (DDL, CREATE … SELECT, non-transactional tables) is a barrier, whose intent row reveals a crash in the
//! middle. Rows that no quorum may have yet stay in an open transaction (`early`). One applier works at a time
//! (`position::lock`).
//!
//! The stages are `read`, `plan` and `execute`, and `position` records their progress. `session` drives them.
//!
//! Does not: decide what is committed (quorum), receive the log (ship), make a server writable (agent).

pub(crate) mod ddl;
mod error;
mod execute;
mod fuzzing;
mod plan;
pub(crate) mod position;
mod read;
mod row_event;
mod service;
mod session;
pub mod skip;
pub(crate) mod sql;
mod statements;
mod table_name;
mod torn;
mod undo;
pub mod views;

use bytes::Bytes;
use wal::{LogReader, Lsn};

pub use ddl::overrides::revert as revert_temporary_changes;
pub use ddl::rewrite::APPLIER_COMMENT;
pub(crate) use error::RecordLocation;
pub use error::{Error, Obstacle};
pub use execute::barrier::DDL_SECONDS;
pub use execute::prepared_xa::prepare_parked;
pub(crate) use execute::prepared_xa::prepared_xids;
pub use execute::prepared_xa::{
    REPEATED_XA_THREAD, is_prepared_for_promotion, park_prepared, prepare_for_promotion,
};
pub use execute::sequences::fuzz_sequence_event;
pub use execute::worker::ApplierOptions;
pub use fuzzing::fuzz_statement;
pub use plan::compact::fuzz as fuzz_compaction;
pub use plan::schedule::Limits;
pub use position::adopt::{Adoption, adopt};
pub use position::at::At;
pub(crate) use position::checkpoint::UNFINISHED_SEED;
pub use position::checkpoint::read_if_any as checkpoint_if_any;
pub use position::checkpoint::{Checkpoint, Role, mark_source, place, read as read_checkpoint};
pub use position::lock::APPLIER_IS_FREE;
pub use position::names::add_applied_gtids;
pub use position::names::applied_gtids;
pub use position::names::missed_by_readers;
pub(crate) use position::names::{add_gtids_through, remove_gtids};
pub(crate) use position::parked::gtid_at;
pub use position::parked::{Needs, needs};
pub use position::rest::{Rest, at_rest, leave};
pub use read::feed::Seen;
pub use service::{Applied, Applier, ApplierState, Exit};
pub use undo::{Undo, finish_undo, undone_up_to};
pub use {position::backup, sql::statement};

use plimsoll_mysql::binlog::Checksum;

/// Reads the log on a thread that may block.
pub async fn read_log<T: Send + 'static, E: Into<Error> + Send + 'static>(
    reader: &LogReader,
    read: impl FnOnce(&LogReader) -> Result<T, E> + Send + 'static,
) -> Result<T, Error> {
    let reader = reader.clone();
    let read = tokio::task::spawn_blocking(move || read(&reader)).await;
    read.map_err(|_| Error::ReaderGone)?.map_err(Into::into)
}

/// The current format description, which the session needs to decode the events after it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Format {
    /// The record that contains it.
    lsn: Lsn,
    /// The raw event.
    event: Bytes,
    /// Whether events end with a CRC32.
    checksum: Checksum,
}
