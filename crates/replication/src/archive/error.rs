//! What can go wrong with an archive.

use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::{Code, of_log};
use wal::{Lsn, Timestamp};

/// An error of the archive. No COMMIT ever waits for one.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It cannot be opened as it is configured.
    #[error("the archive {url} cannot be used: {problem}")]
    Config {
        /// Which.
        url: String,
        /// What is wrong, without any value of the credentials.
        problem: String,
    },
    /// The storage did not do what it was asked.
    #[error("the archive {url} failed to {what}")]
    Storage {
        /// Which.
        url: String,
        /// Verb phrase: `list`, `take OBJECT`.
        what: String,
        /// The storage's words.
        #[source]
        source: Box<object_store::Error>,
    },
    /// It did not say in time what it has.
    #[error("the archive {url} is not responding")]
    Silent {
        /// Which.
        url: String,
    },
    /// An object that should be there is not.
    #[error("the archive {url} no longer has the object {name}")]
    Missing {
        /// Which.
        url: String,
        /// The object.
        name: String,
    },
    /// Records that should be there are not.
    #[error("the archive {url} does not contain LSN {lsn}")]
    Gap {
        /// Which.
        url: String,
        /// The first one that is not there.
        lsn: Lsn,
    },
    /// Nothing in it is as old, or as new.
    #[error("the archive {url} has no record at timestamp {timestamp}")]
    NoSuchTime {
        /// Which.
        url: String,
        /// What was asked for.
        timestamp: Timestamp,
    },
    /// An object is not what was put there.
    #[error("the archive {url} has a corrupt object")]
    Damaged {
        /// Which.
        url: String,
        /// Object, offset and fault.
        #[source]
        source: wal::Error,
    },
    /// Another log of this very cluster id is there.
    #[error(
        "the archive {url} and this log have different histories: they diverge at or before LSN {lsn}"
    )]
    Differs {
        /// Which.
        url: String,
        /// A record that both have, and not the same.
        lsn: Lsn,
    },
    /// This machine's log.
    #[error("cannot access the local log")]
    Log(#[from] wal::Error),
}

impl Error {
    /// Whether it is worth asking again.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Config { .. }
            | Error::Storage { .. }
            | Error::Silent { .. }
            | Error::Missing { .. } => ErrorClass::Retry,
            _ => ErrorClass::Fatal,
        }
    }

    /// Its page.
    pub fn code(&self) -> Code {
        use object_store::Error::{PermissionDenied, Unauthenticated};
        match self {
            Error::Config { .. } => Code::ARCHIVE_CONFIG,
            Error::Silent { .. } => Code::ARCHIVE_AWAY,
            Error::Storage { source, .. } => match **source {
                PermissionDenied { .. } | Unauthenticated { .. } => Code::ARCHIVE_DENIED,
                _ => Code::ARCHIVE_AWAY,
            },
            Error::Missing { .. } | Error::Gap { .. } | Error::NoSuchTime { .. } => {
                Code::ARCHIVE_GAP
            }
            Error::Damaged { .. } => Code::ARCHIVE_DAMAGED,
            Error::Differs { .. } => Code::ARCHIVE_DIFFERS,
            Error::Log(error) => of_log(error),
        }
    }
}
