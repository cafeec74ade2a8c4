//! Errors in reading a binlog.

use std::io;

use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;
use wal::BinlogPosition;

use super::EventKind;

/// A malformed binlog, or one that cannot be replicated.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The bytes end inside a field.
    #[error("{what}: needs {need} more bytes, {have} are left")]
    Truncated {
        /// Field or structure.
        what: &'static str,
        /// The bytes needed.
        need: u64,
        /// The bytes left.
        have: usize,
    },
    /// A value that no server writes.
    #[error("{what}: malformed")]
    Malformed {
        /// Field or structure.
        what: &'static str,
    },
    /// The length in the header differs from the bytes received.
    #[error("{kind}: header says {declared} bytes, but {actual} were received")]
    Length {
        kind: EventKind,
        /// From the header.
        declared: u32,
        /// Received.
        actual: usize,
    },
    /// The event's CRC32 does not match its bytes.
    #[error("{kind}: CRC32 is {computed:08x}, the event says {stored:08x}")]
    Checksum {
        kind: EventKind,
        /// As the server wrote it.
        stored: u32,
        /// Of the bytes received.
        computed: u32,
    },
    /// An error in a stream, with its position.
    #[error("at {position}, event {kind}")]
    At {
        /// Where the event starts.
        position: BinlogPosition,
        kind: EventKind,
        #[source]
        source: Box<Error>,
    },
    /// An event that this version cannot replicate (I9).
    #[error("at {position}: event {kind} cannot be replicated: {reason}")]
    Unsupported {
        /// Where the event starts.
        position: BinlogPosition,
        kind: EventKind,
        reason: &'static str,
    },
    /// A known event in an invalid context.
    #[error("at {position}: event {kind} {place}")]
    OutOfPlace {
        /// Where the event starts.
        position: BinlogPosition,
        kind: EventKind,
        /// The context, such as "is inside a transaction".
        place: &'static str,
    },
    /// The event does not start where the one before ended: something between was lost.
    #[error("at {position}: event {kind} has end position {log_pos}, expected {expected}")]
    Gap {
        /// Where the event must start.
        position: BinlogPosition,
        kind: EventKind,
        /// Low 32 bits of its end, from its header.
        log_pos: u32,
        /// Where it must end, 64 bits.
        expected: u64,
    },
    /// A transaction that is larger than this version holds in memory (I14).
    #[error("transaction that starts at {start} is larger than {limit} bytes")]
    TransactionTooLarge {
        /// Where it starts.
        start: BinlogPosition,
        limit: usize,
    },
    /// Expansion would pass a limit.
    #[error("{what}: {bytes} bytes are more than the limit of {limit}")]
    TooLarge {
        /// What was to be expanded.
        what: &'static str,
        /// Bytes declared or produced.
        bytes: u64,
        limit: u64,
    },
    /// The compressed bytes do not decompress.
    #[error("{what}: does not decompress")]
    Decompress {
        /// What was to be expanded.
        what: &'static str,
        #[source]
        source: io::Error,
    },
    /// A column type without a known length.
    #[error("column type {0} is unknown")]
    UnknownColumnType(u8),
    /// Rows whose table map did not come before.
    #[error("rows of table id {0} without a table map")]
    NoTableMap(u64),
    /// A status variable of a QUERY event without a known length.
    #[error("status variable {0} of a QUERY event is unknown")]
    UnknownStatusVar(u8),
}

impl Error {
    /// A corrupt event may be the network's fault, and a new connection reads it again. All other errors are
    /// permanent.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Checksum { .. } | Error::Length { .. } => ErrorClass::Reconnect,
            Error::At { source, .. } => source.class(),
            _ => ErrorClass::Fatal,
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Unsupported { .. } | Error::OutOfPlace { .. } => Code::EVENT_UNSUPPORTED,
            Error::Truncated { .. }
            | Error::Malformed { .. }
            | Error::Decompress { .. }
            | Error::UnknownColumnType(_)
            | Error::NoTableMap(_)
            | Error::UnknownStatusVar(_) => Code::EVENT_MALFORMED,
            Error::Length { .. } | Error::Checksum { .. } => Code::EVENT_CHECKSUM,
            Error::At { source, .. } => source.code(),
            Error::Gap { .. } => Code::BINLOG_GAP,
            Error::TransactionTooLarge { .. } => Code::TRANSACTION_TOO_LARGE,
            Error::TooLarge { .. } => Code::EVENT_TOO_LARGE,
        }
    }
}
