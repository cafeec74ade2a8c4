//! Why a snapshot cannot be read or loaded.

use plimsoll_mysql::server;
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;

use crate::apply;

/// A database, table, column, routine, trigger, event or sequence is gone, or a table is newer than the snapshot.
const CHANGED: [u16; 8] = [1049, 1054, 1146, 1305, 1360, 1412, 1539, 4091];

/// Why a snapshot cannot be read or loaded. Its code says whether another attempt can succeed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A SQL session.
    #[error(transparent)]
    Server(#[from] server::Error),
    /// A statement about one object.
    #[error("cannot {action}")]
    Statement {
        /// What was tried, with the object's name.
        action: String,
        /// The server's error.
        source: server::Error,
    },
    #[error(transparent)]
    Checkpoint(#[from] apply::Error),
    /// The snapshot's position.
    #[error(transparent)]
    Position(#[from] plimsoll_node::Error),
    #[error("cannot read the log")]
    Log(#[from] wal::Error),
    /// Something that the snapshot does not version has changed since it was opened.
    #[error("{0}")]
    Changed(String),
    /// A non-transactional table was written to since the snapshot was opened.
    #[error("{0}")]
    Written(String),
    /// The server holds data, and overwriting it was not confirmed.
    #[error(
        "the server holds data in {0}, whose deletion was not confirmed; `plimsoll member rebuild NAME` asks and overwrites it"
    )]
    HasData(String),
    /// It cannot work until an operator changes something.
    #[error("{0}")]
    Refused(String),
    /// A server or peer gave an unexpected result.
    #[error("{0}")]
    Failed(String),
    /// A server or peer is not available now.
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    /// Reading `what` from the snapshot has failed.
    pub(super) fn reading(what: &str, source: server::Error) -> Error {
        match source.number() {
            Some(number) if CHANGED.contains(&number) => {
                Error::Changed(format!("{what} was changed during the copy: {source}"))
            }
            _ => Error::Statement { action: format!("read {what}"), source },
        }
    }

    pub fn code(&self) -> Code {
        let of_server = |error: &server::Error| match error.class() {
            _ if error.is_denial() => Code::SEED_REFUSED,
            ErrorClass::Fatal => Code::SEED_FAILED,
            _ => Code::SEED_INTERRUPTED,
        };
        match self {
            Error::Server(source)
            | Error::Statement { source, .. }
            | Error::Checkpoint(apply::Error::Server(source)) => of_server(source),
            Error::Position(error) if let Some(source) = error.cause() => of_server(source),
            Error::Changed(_) | Error::Written(_) => Code::SEED_CHANGED,
            Error::HasData(_) => Code::SEED_HAS_DATA,
            Error::Refused(_) => Code::SEED_REFUSED,
            Error::Checkpoint(_) | Error::Log(_) | Error::Failed(_) => Code::SEED_FAILED,
            Error::Position(_) | Error::Unavailable(_) => Code::SEED_INTERRUPTED,
        }
    }
}
