//! The log: segments of compressed, checksummed frames of numbered, timestamped records.
//!
//! One writer appends frames, built by [`FrameBuilder`] or received from other members. Any number of readers
//! read them in order from any LSN. `FORMAT.md` specifies the bytes.
//!
//! LSNs are dense, timestamps ascend with them, epochs never decrease, and each frame carries the running
//! checksum of all before it (I1, I13). What [`Log::sync`] covered survives any crash, or [`Error::Damaged`]
//! names the segment and offset. Only [`Log::truncate_after`] removes flushed records from the end.
//! [`Recompressor`] replaces files, but never changes a record. Memory is bounded by one frame per reader and
//! writer, and a frame by [`MAX_FRAME_RAW`].
//!
//! The crate is synchronous, and uses no network, tokio or clock. It does not parse events. Callers decide
//! what is committed, who may append, and when to flush.

mod ids;
mod format;
mod beginning;
mod folder;
mod write;
mod read;
mod disk;
#[cfg(test)]
mod durability;
mod error;
pub mod fuzzing;
mod index;
mod parallel;
mod parcel;
pub mod postgres;
mod segment;

pub use beginning::Beginning;
pub use disk::Disk;
pub use disk::free_bytes;
#[cfg(any(test, feature = "sim"))]
pub use disk::sim;
pub use error::{Error, ErrorClass, Fault};
pub use format::builder::FrameBuilder;
pub use format::compression::Codec;
pub use format::context::SourceContext;
pub(crate) use format::frame::MAX_FRAME_RECORDS;
pub use format::frame::{FRAME_TARGET_RAW, Frame, FrameHeader, MAX_FRAME_RAW};
pub use format::record::{Body, EpochStart, Record, Transaction, TransactionClass};
pub use ids::epoch::{Epoch, LogPoint};
pub use ids::gtid::Gtid;
pub use ids::identity::{ClusterId, Incarnation};
pub use ids::lsn::Lsn;
pub use ids::position::BinlogPosition;
pub use ids::timestamp::Timestamp;
pub use parcel::{ArchiveObject, Frames, Label};
pub use read::cursor::Cursor;
pub use read::find::Find;
pub use read::reader::{LogReader, SegmentInfo};
pub use read::survey::{Depth, Survey};
pub use read::verify::{Verified, verify, verify_with};
pub use write::log::{Log, LogOptions};
pub use write::recompress::{Recompressed, Recompressor};
pub use write::remove::{Removal, Remover};
pub use write::repair::{Damage, Repair, RepairedSegment, Repairer};

/// The versions of the format that this build reads. It writes a later one only for a codec or a kind of
/// record that needs it.
pub const FORMATS: std::ops::RangeInclusive<u16> =
    format::version::FIRST_VERSION..=format::version::LAST_VERSION;
