//! Errors of a replication connection to the source.

use std::time::Duration;

use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;

use crate::binlog;
use crate::protocol;

/// Why there is no stream, or why it ended.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no connection, it ended, or the server refused.
    #[error(transparent)]
    Connection(#[from] protocol::Error),
    /// Something did not happen in time.
    #[error("{what} took more than {after:?}")]
    Deadline { what: &'static str, after: Duration },
    /// Neither an event nor a heartbeat.
    #[error("the server has sent nothing, not even a heartbeat, for {after:?}")]
    Silent { after: Duration },
    /// The account may not be a replica. The servers call that a wrong password, though the login worked.
    #[error("account {user:?} may not read the binlog: GRANT REPLICATION SLAVE ON *.* TO it")]
    MissingPrivilege {
        user: String,
        /// The server's error.
        #[source]
        source: Box<Error>,
    },
    /// Semi-sync was requested, but is not installed or not enabled on the server.
    #[error(
        "the server does not answer as a semi-sync source; check that semi-sync is enabled on it"
    )]
    SemiSyncOff,
    /// The server ended the dump.
    #[error("the server ended the binlog dump")]
    DumpEnded,
    /// GTIDs of one flavor for a server of the other.
    #[error(
        "cannot start at {start} on {version}: MySQL and MariaDB GTIDs are not interchangeable"
    )]
    WrongFamily { start: String, version: String },
    /// A position that the dump command cannot carry.
    #[error(
        "cannot start at offset {offset}: a binlog dump by position is limited to 4 GiB; start by \
         GTID"
    )]
    OffsetTooLarge { offset: u64 },
    /// The stream cannot be understood.
    #[error("cannot process the binlog stream")]
    Binlog(#[from] binlog::Error),
}

/// Why a server does not send its binlog from where it was asked to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DumpRefusal {
    /// The file is not there: purged, or never written by this server.
    FileMissing,
    /// The file ends before the position: the server lost its tail, or is another one.
    BeyondEnd,
    /// The position is not that of an event: read from there, the bytes make no sense to the server.
    NotAnEvent,
    /// What follows the GTIDs was purged.
    Purged,
    /// The GTIDs are not in this server's binlog: it has lost them, or has diverged.
    GtidUnknown,
    /// Another replica connected with our server ID or UUID.
    Replaced,
    /// Anything else.
    Other,
}

/// Errors such as 1236 and 1373 give their cause only as text. These are the texts of both flavors.
const REFUSALS: [(&str, DumpRefusal); 15] = [
    ("could not find first log file name", DumpRefusal::FileMissing),
    ("could not find target log", DumpRefusal::FileMissing),
    ("could not open log file", DumpRefusal::FileMissing),
    ("binary log is not open", DumpRefusal::FileMissing),
    ("position > file size", DumpRefusal::BeyondEnd),
    ("impossible position", DumpRefusal::BeyondEnd),
    ("bogus data in log event", DumpRefusal::NotAnEvent),
    ("exceeded max_allowed_packet", DumpRefusal::NotAnEvent),
    ("truncated in the middle of event", DumpRefusal::NotAnEvent),
    ("purged required binary logs", DumpRefusal::Purged),
    ("have been purged", DumpRefusal::Purged),
    ("more gtids than", DumpRefusal::GtidUnknown),
    ("not in the master's binlog", DumpRefusal::GtidUnknown),
    ("slave has diverged", DumpRefusal::GtidUnknown),
    ("with the same server", DumpRefusal::Replaced),
];

const ER_BINLOG: [u16; 2] = [1236, 1373];
const ER_SUBQUERY_NO_1_ROW: u16 = 1242;

impl Error {
    /// A refusal by the server, with our own finding after its message.
    pub fn with_note(mut self, note: &str) -> Error {
        if let Error::Connection(protocol::Error::Server { message, .. }) = &mut self {
            *message = format!("{message} ({note})");
        }
        self
    }

    /// Whether the dump has met a file that ends within an event, as MariaDB leaves one when its disk is full.
    pub fn is_torn_file(&self) -> bool {
        self.refusal().is_some() && self.to_string().contains("truncated in the middle of event")
    }

    /// Whether the address has led to another server than the expected one.
    pub fn is_other_server(&self) -> bool {
        matches!(self, Error::Connection(protocol::Error::Server { code, .. }) if *code == ER_SUBQUERY_NO_1_ROW)
    }

    /// Why the dump was refused; `None` if it is no such error.
    pub fn refusal(&self) -> Option<DumpRefusal> {
        let Error::Connection(protocol::Error::Server { code, message, .. }) = self else {
            return None;
        };
        if !ER_BINLOG.contains(code) {
            return None;
        }
        let message = message.to_ascii_lowercase();
        let known = REFUSALS.iter().find(|(words, _)| message.contains(words));
        Some(known.map_or(DumpRefusal::Other, |&(_, refusal)| refusal))
    }

    /// MySQL sends no anonymous transaction under `gtid_mode=ON`, and none with a GTID under `OFF`.
    pub fn is_gtid_mode_mismatch(&self) -> bool {
        matches!(self, Error::Connection(protocol::Error::Server { code, message, .. })
            if ER_BINLOG.contains(code) && message.contains("transaction when @@GLOBAL.GTID_MODE"))
    }

    /// Errors that a new connection may resolve are `Reconnect`.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Connection(error) => match self.refusal() {
                Some(DumpRefusal::Replaced) => ErrorClass::Reconnect,
                Some(_) => ErrorClass::Fatal,
                None => error.class(),
            },
            Error::MissingPrivilege { .. }
            | Error::WrongFamily { .. }
            | Error::OffsetTooLarge { .. } => ErrorClass::Fatal,
            Error::Binlog(error) => error.class(),
            Error::Deadline { .. }
            | Error::Silent { .. }
            | Error::SemiSyncOff
            | Error::DumpEnded => ErrorClass::Reconnect,
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Deadline { .. } | Error::Silent { .. } => Code::SERVER_SILENT,
            Error::DumpEnded => Code::SERVER_LOST,
            Error::Connection(error) => match (self.refusal(), error.code()) {
                (Some(refusal), _) => refusal.code(),
                (None, Code::SERVER_REFUSES) => Code::DUMP_REFUSED,
                (None, code) => code,
            },
            Error::MissingPrivilege { .. } => Code::SERVER_PRIVILEGE,
            Error::SemiSyncOff => Code::NOT_SEMI_SYNC,
            Error::WrongFamily { .. } | Error::OffsetTooLarge { .. } => Code::START_IMPOSSIBLE,
            Error::Binlog(error) => error.code(),
        }
    }
}

impl DumpRefusal {
    fn code(self) -> Code {
        match self {
            DumpRefusal::FileMissing | DumpRefusal::Purged => Code::BINLOG_PURGED,
            DumpRefusal::BeyondEnd | DumpRefusal::NotAnEvent | DumpRefusal::GtidUnknown => {
                Code::BINLOG_POSITION
            }
            DumpRefusal::Replaced => Code::SERVER_ID_TAKEN,
            DumpRefusal::Other => Code::DUMP_REFUSED,
        }
    }
}

plimsoll_node::wrap_errors!(Error);
