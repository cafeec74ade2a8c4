//! From the log to a replica's server.
//!
//! In: the log, `visible` (what is committed and matched here), a server. Out: the server's data, and
//! [`Applied`]: how far, and whether it goes on. A row of the source reaches the server as it was
//! logged, through `BINLOG`, in the same server transaction as the checkpoint row.
//!
//! Invariants: nothing above `visible` (I4); each transaction once, whatever is killed when (I8);
//! every event applied or the stream stops with its place and the server's words (I9); whole
//! transactions in log order, joined but never split or overtaken (I12). What cannot share a
//! transaction with the checkpoint (DDL, CREATE … SELECT, tables without transactions) is a barrier
//! with an intent row, by which a crash in the middle is recognised. Rows that no quorum may have yet are only
//! ever in an open transaction (`early`). One session applies: it holds a
//! lock that ends with it, so that a lost session's last statement has ended before the next begins.
//!
//! Does not: decide what is committed (quorum), receive the log (ship), open a server as source
//! (agent).

mod adopt;
mod ahead;
#[doc(hidden)]
pub mod backup;
mod barrier;
mod batch;
mod changes;
mod checkpoint;
mod compact;
pub(crate) mod context;
pub(crate) mod ddl;
mod early;
pub(crate) mod effect;
mod engines;
mod error;
mod feed;
mod fingerprint;
mod history;
mod intent;
mod join;
mod large;
mod large_packets;
pub(crate) mod locate;
mod logged_batch;
mod logged_packets;
mod names;
mod nontransactional;
mod outlook;
mod packet;
mod parked;
mod pieces;
mod pipeline;
mod prefetch;
mod progress;
mod replay;
mod rest;
mod schedule;
mod sequences;
mod service;
#[doc(hidden)]
pub mod skip;
mod single_byte;
mod slices;
#[doc(hidden)]
pub mod statement;
mod statements;
mod subject;
mod undo;
mod worker;

use bytes::Bytes;
use wal::{LogReader, Lsn};

#[doc(hidden)]
pub use adopt::Adoption;
pub use adopt::{At, adopt};
#[doc(hidden)]
pub use barrier::DDL_SECONDS;
pub(crate) use checkpoint::UNFINISHED_SEED;
#[doc(hidden)]
pub use checkpoint::read_if_any as checkpoint_if_any;
pub use checkpoint::{Checkpoint, Role, mark_source, place, read as read_checkpoint};
#[doc(hidden)]
pub use compact::fuzz as fuzz_compaction;
#[doc(hidden)]
pub use ddl::overrides::revert as revert_temporary_changes;
#[doc(hidden)]
pub use ddl::{fuzz_statement, rewrite::APPLIER_COMMENT};
pub use error::{Error, Place};
pub use feed::Seen;
#[doc(hidden)]
pub use names::applied_gtids;
pub use names::name_applied;
pub(crate) use names::{add_gtids_through, remove_gtids};
pub use parked::{Needs, needs, prepare_parked};
#[doc(hidden)]
pub use parked::{
    REPEATED_XA_THREAD, is_prepared_for_promotion, park_prepared, prepare_for_promotion,
};
pub(crate) use parked::{gtid_at, prepared_xids};
pub use rest::{Rest, at_rest, leave};
pub use schedule::Limits;
#[doc(hidden)]
pub use sequences::fuzz_sequence_event;
pub use service::{Applied, Applier, ApplierOptions, ApplierState, Exit};
pub use undo::{Obstacle, Undo, finish_undo, undone_up_to};
pub use worker::APPLIER_IS_FREE;

use plimsoll_mysql::binlog::Checksum;

/// Reads the log on a thread that may block.
#[doc(hidden)]
pub async fn read_log<T: Send + 'static, E: Into<Error> + Send + 'static>(
    reader: &LogReader,
    read: impl FnOnce(&LogReader) -> Result<T, E> + Send + 'static,
) -> Result<T, Error> {
    let reader = reader.clone();
    let read = tokio::task::spawn_blocking(move || read(&reader)).await;
    read.map_err(|_| Error::ReaderGone)?.map_err(Into::into)
}

/// A format description in force: what the session must know to understand the events behind it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Format {
    /// The record it stands in.
    lsn: Lsn,
    /// The raw event.
    event: Bytes,
    /// Whether events end with a CRC32.
    checksum: Checksum,
}
