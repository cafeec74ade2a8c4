//! Why applying stopped.

use std::fmt;

use plimsoll_mysql::binlog;
use plimsoll_mysql::server;
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::{Code, of_log};
use wal::{BinlogPosition, Epoch, Gtid, Lsn, Timestamp};

/// A record's position in the log and in the source's binlog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordLocation {
    pub lsn: Lsn,
    pub timestamp: Timestamp,
    pub gtid: Option<Gtid>,
    /// Where it starts at the source. `None` for a chunk.
    pub position: Option<BinlogPosition>,
    /// Tables that it changes, `database.table`, as far as known.
    pub tables: Vec<String>,
}

impl fmt::Display for RecordLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LSN {}, timestamp {}", self.lsn, self.timestamp)?;
        if let Some(gtid) = &self.gtid {
            write!(f, ", GTID {gtid}")?;
        }
        if let Some(position) = &self.position {
            write!(f, ", source position {position}")?;
        }
        if !self.tables.is_empty() {
            write!(f, ", table {}", self.tables.join(", "))?;
        }
        Ok(())
    }
}

/// Why a replica's applier stopped, or tries again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The server returned an error, or the connection was lost.
    #[error(transparent)]
    Server(#[from] server::Error),
    #[error("the log cannot be read: {0}")]
    Log(#[from] wal::Error),
    #[error("cannot decode a binlog event from the source: {0}")]
    Binlog(#[from] binlog::Error),
    /// An error at one record.
    #[error("{place}: {source}")]
    At {
        place: Box<RecordLocation>,
        #[source]
        source: Box<Error>,
    },
    /// The server refused a batch. Its transactions will be retried one by one.
    #[error(
        "the server rejected a batch ending at LSN {to}; retrying its transactions one by one: {source}"
    )]
    Joined {
        /// The batch's last record.
        to: Lsn,
        #[source]
        source: Box<Error>,
    },
    /// One row event does not fit in a packet.
    #[error(
        "a row event needs a packet of {bytes} bytes and max_allowed_packet here is {limit}: raise \
         it (SET GLOBAL max_allowed_packet, up to 1 GiB, and in the server's configuration)"
    )]
    EventTooLarge {
        /// Bytes of the packet.
        bytes: usize,
        /// The server's limit.
        limit: usize,
    },
    /// A change in statement format cannot be repeated here (I9).
    #[error(
        "a change in statement format cannot be applied: {what}. Changes logged with \
         binlog_format=ROW are not affected"
    )]
    StatementEvent {
        /// The cause and the fix.
        what: String,
    },
    /// An event that cannot be applied yet (I9).
    #[error("{what} cannot be applied by this version of plimsoll")]
    NotApplicable { what: String },
    /// The events of a transaction do not make sense.
    #[error("malformed transaction: {what}")]
    Malformed { what: &'static str },
    /// This server was a source, and its checkpoint says so (I8).
    #[error(
        "this server was the source of epoch {epoch} from {position} and may have transactions \
         that the log lacks; the log no longer shows where that epoch ended. Rebuild it with \
         `plimsoll member rebuild NAME`"
    )]
    FormerSource {
        epoch: String,
        /// Where that epoch began in the server's binlog.
        position: String,
    },
    /// The server belongs to another cluster.
    #[error(
        "this server's checkpoint belongs to cluster {found}, but the log belongs to {expected}: \
         rebuild it with `plimsoll member rebuild NAME`"
    )]
    OtherCluster { found: String, expected: String },
    /// The server has data but no checkpoint, so its position is unknown.
    #[error(
        "this server has data ({example}) but no checkpoint: set its position with `plimsoll \
         adopt --replica NAME --backup PATH`, or replace it with `plimsoll member rebuild NAME`"
    )]
    NoPosition {
        /// One of its tables.
        example: String,
    },
    /// The server runs native replication.
    #[error(
        "native replication from {from} is configured on this server: run `plimsoll attach` to \
         take over from its current position. If this is a former source's channel from outside the \
         cluster, move the channel to the new source instead"
    )]
    Native {
        /// `host:port`.
        from: String,
    },
    /// The server would drop rows without an error.
    #[error(
        "the server has {option}, with which it would drop rows unnoticed: remove that from the option file \
         and restart the server"
    )]
    SkipsErrors {
        /// `name=value`.
        option: String,
    },
    /// The server has transactions that the cluster has discarded.
    #[error(
        "this server has diverged from the cluster: it has {has}, but the log has {logged} at \
         that position. Rebuild it with `plimsoll member rebuild NAME`"
    )]
    GivenUp {
        /// What the server has.
        has: String,
        /// What the log has instead.
        logged: String,
    },
    /// The log begins after what is needed next.
    #[error(
        "this server needs LSN {needed} next, but the local log starts at LSN {first}: rebuild it \
         with `plimsoll member rebuild NAME`"
    )]
    LogGone {
        /// Next record.
        needed: Lsn,
        /// First record in the log.
        first: Lsn,
    },
    /// Another session is still applying, or a lost one has not ended at the server.
    #[error("another applier session is still running on this server; waiting for it to end")]
    Busy,
    /// An adoption of a replica that is applying.
    #[error(
        "this replica is already replicating, at LSN {lsn}, timestamp {timestamp}, and does not \
         need `plimsoll adopt`. If a dump was loaded under its old checkpoint, its data is wrong. \
         To change its position, stop its agent, restore the backup, run `SET sql_log_bin=0; DELETE \
         FROM plimsoll.checkpoint;` after a dump, start the agent, and run the command again"
    )]
    Follows {
        /// The last applied record.
        lsn: Lsn,
        /// Its timestamp.
        timestamp: Timestamp,
    },
    /// A crash interrupted a change, and nothing shows whether it completed.
    #[error(
        "a crash or an error interrupted this transaction, and its changes to non-transactional \
         tables or swapped columns may be partly or fully applied: compare them with the source, \
         apply only what is missing, and skip the transaction"
    )]
    Ambiguous,
    /// The intent row is not for the next record.
    #[error(
        "plimsoll.intent records an unfinished step of LSN {intent}, but the next LSN is {next}"
    )]
    StrayIntent { intent: u64, next: Lsn },
    /// The checkpoint update found no row.
    #[error(
        "the row in plimsoll.checkpoint is missing, or the server skipped the transaction (is its \
         GTID already in gtid_executed?)"
    )]
    CheckpointLost,
    /// XA COMMIT of something that was never prepared in this log.
    #[error("XA transaction {xid} was prepared before this log (or this replica) began")]
    UnknownXa { xid: String },
    /// A DDL failed at the source with an error that it does not fail with here.
    #[error("the statement failed at the source with error {expected} and here {found}")]
    ExpectedError { expected: u16, found: String },
    /// A row in the `plimsoll` schema is invalid.
    #[error("plimsoll.{table} contains the invalid value {found:?}")]
    BadRow { table: &'static str, found: String },
    /// No record ends exactly at the requested position.
    #[error("no log record matches the position {wanted}: {why}")]
    NoSuchPosition {
        wanted: String,
        /// What is there instead.
        why: String,
    },
    /// The text is neither a GTID set nor a binlog position.
    #[error("{text:?} is neither a GTID set nor FILE:POS")]
    BadPosition { text: String },
    /// A former source's transactions beyond the log cannot be undone.
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
    /// The log reader thread ended without reporting an error.
    #[error("the log reader thread has stopped")]
    ReaderGone,
}

/// Error numbers that mean the replica's data differs from the source's: an unknown or existing database, table or
/// column, a duplicate or missing row, or a failed foreign key or check.
const DIFFERS: [u16; 20] = [
    1007, 1008, 1032, 1049, 1050, 1051, 1054, 1060, 1061, 1062, 1091, 1146, 1169, 1215, 1451, 1452,
    1535, 1677, 1755, 3819,
];

/// Error numbers for corrupt or missing table files.
const CORRUPT: [u16; 12] = [144, 145, 1017, 1033, 1034, 1194, 1195, 1712, 1812, 1814, 1877, 1932];

/// Whether a disk or table is full. The errors about files pass on the system's or the storage engine's reason.
fn is_full(error: &server::Error) -> bool {
    let server::Error::Server { code, message, .. } = error else { return false };
    let is_about_a_file = [1, 3, 4, 1004, 1005, 1006, 1026, 1030, 1180].contains(code);
    let reasons = ["No space left on device", "No more room in", "Disk quota exceeded"];
    [1021, 1114, 3675].contains(code)
        || is_about_a_file && reasons.iter().any(|one| message.contains(one))
}

/// Whether error 1030 passes on a storage engine's error of that kind. Others, such as a full disk, have this number too.
fn is_corrupt_in_engine(error: &server::Error) -> bool {
    let server::Error::Server { code: 1030, message, .. } = error else { return false };
    let number = message.split(' ').find_map(|word| word.parse::<u16>().ok());
    number.is_some_and(|number| [126, 127, 134, 144, 145, 180, 194].contains(&number))
}

impl Error {
    pub fn former_source(epoch: Option<Epoch>, position: &BinlogPosition) -> Error {
        Error::FormerSource { epoch: epoch_text(epoch), position: position.to_string() }
    }

    /// How the supervisor should react.
    pub fn class(&self) -> ErrorClass {
        match self {
            // The applier goes on by itself once there is room.
            Error::Server(error) if is_full(error) => ErrorClass::Reconnect,
            Error::Server(error) => error.class(),
            Error::At { source, .. } => source.class(),
            // Clears once an operator changes the server.
            Error::Native { .. } | Error::SkipsErrors { .. } => ErrorClass::Retry,
            // The session is in the middle of a transaction: a new one is clean.
            Error::Busy | Error::Joined { .. } => ErrorClass::Reconnect,
            // An uncommitted tail was truncated, or the disk had a transient fault: read again.
            Error::Log(error) => match error.class() {
                wal::ErrorClass::Fatal => ErrorClass::Fatal,
                wal::ErrorClass::Retry | wal::ErrorClass::Reconnect => ErrorClass::Reconnect,
            },
            _ => ErrorClass::Fatal,
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Server(error)
                if error.number().is_some_and(|number| {
                    DIFFERS.contains(&number) || CORRUPT.contains(&number)
                }) || is_corrupt_in_engine(error) =>
            {
                Code::REPLICA_DIFFERS
            }
            Error::Server(error) => error.code(),
            Error::Log(error) => of_log(error),
            Error::Binlog(error) => error.code(),
            Error::At { source, .. } | Error::Joined { source, .. } => source.code(),
            Error::EventTooLarge { .. } => Code::PACKET_TOO_SMALL,
            Error::StatementEvent { .. } => Code::STATEMENT_EVENT,
            Error::NotApplicable { .. } => Code::NOT_APPLICABLE,
            Error::Malformed { .. } => Code::TRANSACTION_MALFORMED,
            Error::FormerSource { .. } => Code::FORMER_SOURCE,
            Error::OtherCluster { .. } => Code::OTHER_CLUSTER,
            Error::NoPosition { .. } => Code::UNPLACED,
            Error::Native { .. } => Code::NATIVE_REPLICATION,
            Error::SkipsErrors { .. } => Code::SERVER_FILTERS,
            Error::GivenUp { .. } => Code::HAS_GIVEN_UP,
            Error::LogGone { .. } => Code::REPLICA_TOO_FAR_BEHIND,
            Error::Busy | Error::Follows { .. } => Code::APPLIER_BUSY,
            Error::Ambiguous => Code::AMBIGUOUS,
            Error::StrayIntent { .. } => Code::STRAY_INTENT,
            Error::CheckpointLost => Code::CHECKPOINT_LOST,
            Error::BadRow { .. } => Code::CHECKPOINT_UNREADABLE,
            Error::UnknownXa { .. } => Code::XA_UNKNOWN,
            Error::ExpectedError { .. } => Code::EXPECTED_ERROR,
            Error::NoSuchPosition { .. } | Error::BadPosition { .. } => Code::NO_SUCH_PLACE,
            Error::Obstacle(_) => Code::FORMER_AHEAD,
            Error::ReaderGone => Code::DEFECT,
        }
    }

    /// Adds the record at which the error happened, unless the error already names one.
    #[must_use]
    pub fn at(self, place: &RecordLocation) -> Error {
        match self {
            Error::At { .. } => self,
            source => Error::At { place: Box::new(place.clone()), source: Box::new(source) },
        }
    }
}

/// The epoch as text, for messages; 0 where none is known.
fn epoch_text(epoch: Option<Epoch>) -> String {
    epoch.map_or("?".to_owned(), |epoch| epoch.to_string())
}

plimsoll_node::wrap_errors!(Error);

/// Why transactions cannot be undone.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// DDL, XA, or a statement-format change.
    #[error("{0:?} is not a row change")]
    NoRows(String),
    /// A minimal row image, or a partial JSON update.
    #[error(
        "the binlog has only partial row images for {0} (undo needs binlog_row_image=FULL and no \
         PARTIAL_JSON)"
    )]
    PartOfRow(String),
    /// The table is non-transactional, or has state beyond its rows.
    #[error("table {table} cannot be rolled back: {kind}")]
    Table {
        table: String,
        /// Its engine, or what else it is.
        kind: String,
    },
    /// The engine changed rows that are not in the binlog.
    #[error(
        "changes to {table} may have cascaded through foreign key {key} to rows that are not in the binlog"
    )]
    Cascade {
        /// The parent table, whose rows are in the binlog.
        table: String,
        /// The foreign key, with its table.
        key: String,
    },
    /// It was acknowledged.
    #[error(
        "{0} is also in the log, so it was acknowledged: the binlog and the log conflict, and \
         this server is left unchanged"
    )]
    Acknowledged(Gtid),
    /// More than is kept in memory.
    #[error("the transactions to undo exceed {0} MiB")]
    TooMuch(usize),
    /// The server was upgraded in the middle.
    #[error("the transactions to undo were written by two different server versions")]
    TwoVersions,
}
