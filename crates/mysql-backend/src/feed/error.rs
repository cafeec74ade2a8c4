//! Why a feed ends.

use plimsoll_mysql::changes;
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::{Code, Coded, of_log};
use plimsoll_replication::archive;
use wal::Lsn;

use super::sql::Inexpressible;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The log cannot be read, or begins after the feed's position.
    #[error("cannot read the log")]
    Log(#[from] wal::Error),
    /// Records that were purged from this log cannot be fetched from the archive.
    #[error(transparent)]
    Archive(#[from] plimsoll_node::Error),
    /// A record whose changes cannot be decoded.
    #[error("LSN {lsn}")]
    Changes {
        lsn: Lsn,
        #[source]
        source: changes::Error,
    },
    /// A change that cannot be expressed in SQL.
    #[error("LSN {lsn}")]
    Inexpressible {
        lsn: Lsn,
        #[source]
        what: Inexpressible,
    },
    /// The values of masked columns would have other names, or a cascade needs them.
    #[error("from LSN {lsn} on, {why}")]
    Exposed { lsn: Lsn, why: String },
    /// DDL after which the server may or may not cascade.
    #[error(
        "the changes of {tables} cannot be known after LSN {lsn}: {why}. Then add --snapshot-tables {tables} \
         --allow-missing"
    )]
    Unknowable {
        lsn: Lsn,
        /// As entries of the filter.
        tables: String,
        why: String,
    },
    /// After DDL, a selected table cannot have a Kafka topic.
    #[error("after the DDL at LSN {lsn}, {why}")]
    NoTopic { lsn: Lsn, why: Coded },
    /// An XA COMMIT without its XA PREPARE.
    #[error("LSN {lsn} commits the XA transaction {xid}, whose XA PREPARE is not in this log")]
    NotPrepared {
        lsn: Lsn,
        /// As in the servers' statements.
        xid: String,
    },
    /// The end of a chunked transaction whose first chunks are not in this log.
    #[error("cannot read the transaction ending at LSN {lsn}: its first chunk is not in this log")]
    NoBeginning { lsn: Lsn },
    /// The destination takes no more lines.
    #[error(transparent)]
    Output(#[from] std::io::Error),
    /// There are too many feeds, no server answers, or the process is stopping.
    #[error("{0}")]
    Ended(&'static str),
}

impl Error {
    pub(super) fn is_archive_gap(&self) -> bool {
        matches!(self, Error::Archive(error) if error.is::<archive::Gap>())
    }

    /// Whether a retry may succeed.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Ended(_) | Error::Output(_) | Error::Log(wal::Error::Cut(_)) => {
                ErrorClass::Retry
            }
            Error::Archive(error) => error.class(),
            Error::Log(_)
            | Error::Changes { .. }
            | Error::Inexpressible { .. }
            | Error::Exposed { .. }
            | Error::Unknowable { .. }
            | Error::NoTopic { .. }
            | Error::NotPrepared { .. }
            | Error::NoBeginning { .. } => ErrorClass::Fatal,
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Log(error) => of_log(error),
            Error::Archive(error) => error.code(),
            Error::Changes { source, .. } => source.code(),
            Error::Inexpressible { .. } => Code::UNSAID,
            Error::Exposed { .. } => Code::FEED_FILTER,
            Error::Unknowable { .. } => Code::FEED_UNLOGGED,
            Error::NoTopic { why, .. } => why.code,
            Error::NotPrepared { .. } | Error::NoBeginning { .. } => Code::LOG_GONE,
            Error::Ended(_) | Error::Output(_) => Code::FEED_FULL,
        }
    }
}
