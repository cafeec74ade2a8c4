//! Errors in decoding a transaction into changes.

use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::{Code, of_log};

use crate::binlog;

/// Malformed events, or events that cannot be represented as changes.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Binlog(#[from] binlog::Error),
    /// A piece of the transaction that cannot be read.
    #[error("cannot read the log")]
    Log(#[from] wal::Error),
    /// A value that no server writes.
    #[error("{table}, column {column}: invalid value for column type {kind}")]
    Value {
        /// `database.table`.
        table: String,
        /// Name or `@number`.
        column: String,
        /// Type code.
        kind: u8,
    },
    /// Something that is not a change of rows and not a statement.
    #[error("{what} cannot be represented as row changes")]
    Unrepresentable { what: String },
}

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Binlog(error) => error.class(),
            Error::Log(_) | Error::Value { .. } | Error::Unrepresentable { .. } => {
                ErrorClass::Fatal
            }
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Binlog(error) => error.code(),
            Error::Log(error) => of_log(error),
            Error::Value { .. } => Code::EVENT_MALFORMED,
            Error::Unrepresentable { .. } => Code::EVENT_UNSUPPORTED,
        }
    }
}
