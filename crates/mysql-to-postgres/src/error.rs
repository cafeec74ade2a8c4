//! Why the replica cannot go on.

use plimsoll_mysql_backend::feed;
use plimsoll_node::cluster::{ErrorClass, causes};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_postgres::login::Failure;

use crate::advice;
use crate::layout::Type;
use crate::schema::TableName;

/// Why the replica cannot go on. Its code says whether it tries again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A statement or the connection has failed.
    #[error("{text}")]
    Server {
        /// With PostgreSQL's detail.
        text: String,
        /// The SQLSTATE. Empty if the server gave none.
        state: String,
    },
    /// A value that its column cannot hold.
    #[error("{0}")]
    Value(String),
    /// The replica lacks rows, or has others.
    #[error("{0}")]
    Diverged(String),
    /// The error occurred while this table was being changed.
    #[error("{1}")]
    Table(TableName, Box<Error>),
    /// An object that is not ours is in the way.
    #[error("{0}")]
    Blocked(String),
    /// It cannot work until an operator changes something.
    #[error("{0}")]
    Refused(String),
    /// The snapshot has not arrived.
    #[error("{}", .0.text)]
    Copy(Coded),
    /// The log has another record at the checkpoint's LSN.
    #[error("the replica has applied transactions that a forced failover has lost")]
    OtherHistory,
    #[error("{}", causes(.0))]
    Log(feed::Error),
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Error {
        let Some(server) = error.as_db_error() else {
            return Error::Server { text: causes(&error), state: String::new() };
        };
        let hint = server.hint().filter(|hint| !hint.contains("CASCADE"));
        let more = server
            .detail()
            .into_iter()
            .chain(hint)
            .map(|more| format!(" ({})", more.replace('\n', "; ")));
        let text = format!("{}{}", server.message(), more.collect::<String>());
        let state = server.code().code().to_owned();
        // A limit, such as the size of a row or the number of columns.
        let text = if state.starts_with("54") {
            format!("{text}; {}", advice::exclude(None))
        } else {
            text
        };
        Error::Server { text, state }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match failure {
            Failure::Driver(error) => error.into(),
            Failure::Socket(error) => Error::Server { text: causes(&error), state: String::new() },
            Failure::Unfit(why) => Error::Refused(why),
        }
    }
}

impl From<feed::Error> for Error {
    fn from(error: feed::Error) -> Error {
        Error::Log(error)
    }
}

impl From<wal::Error> for Error {
    fn from(error: wal::Error) -> Error {
        Error::Log(error.into())
    }
}

impl From<Coded> for Error {
    fn from(error: Coded) -> Error {
        Error::Copy(error)
    }
}

impl Error {
    /// Puts what was being done before a server's message.
    #[must_use]
    pub fn during(self, action: impl std::fmt::Display) -> Error {
        match self {
            Error::Server { text, state } => {
                Error::Server { text: format!("cannot {action}: {text}"), state }
            }
            other => other,
        }
    }

    /// Adds the table at which the error occurred.
    #[must_use]
    pub fn at(self, table: &TableName) -> Error {
        Error::Table(table.clone(), Box::new(self))
    }

    /// PostgreSQL's SQLSTATE, or nothing.
    pub fn state(&self) -> &str {
        match self {
            Error::Server { state, .. } => state,
            Error::Table(_, error) => error.state(),
            _ => "",
        }
    }

    /// Whether the connection has ended, or the server has ended the session.
    pub(crate) fn is_lost_session(&self) -> bool {
        self.code() == Code::POSTGRES_UNAVAILABLE && matches!(self.state(), "" | "57P01")
    }

    /// Of the results of statements that were sent together, the error that has aborted the transaction.
    pub(crate) fn first(results: impl IntoIterator<Item = Result<(), Error>>) -> Result<(), Error> {
        results
            .into_iter()
            .filter_map(Result::err)
            .min_by_key(|error| error.state() == "25P02")
            .map_or(Ok(()), Err)
    }

    /// Two rows of the source have the same key in PostgreSQL.
    pub(crate) fn same_key(table: &TableName, detail: &str) -> Error {
        Error::Value(format!(
            "table {table} has two keys that are equal in PostgreSQL{detail}; for each text column of the key, {}. Or {}",
            advice::store_as(&format!("{table}.COLUMN"), Type::Bytea),
            advice::exclude(Some(table))
        ))
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Server { state, .. } => {
                match (state.get(..2).unwrap_or_default(), state.as_str()) {
                    // A constraint; a missing table or column.
                    ("23", _) | (_, "42P01" | "42703") => Code::POSTGRES_DIVERGED,
                    // A data exception; a limit, such as the size of a row.
                    ("22" | "54", _) => Code::POSTGRES_VALUE,
                    // Dependent objects; a lock timeout; a deadlock.
                    (_, "2BP01" | "0A000" | "55P03" | "40P01") => Code::POSTGRES_BLOCKED,
                    // The login; an unknown database; a privilege; a name that is taken.
                    ("28" | "3D", _) | (_, "42501" | "42P07" | "42710") => Code::POSTGRES_REFUSED,
                    _ => Code::POSTGRES_UNAVAILABLE,
                }
            }
            Error::Table(_, error) => error.code(),
            Error::Value(_) => Code::POSTGRES_VALUE,
            Error::Diverged(_) => Code::POSTGRES_DIVERGED,
            Error::Blocked(_) => Code::POSTGRES_BLOCKED,
            Error::Refused(_) => Code::POSTGRES_REFUSED,
            Error::OtherHistory => Code::POSTGRES_COPYING,
            Error::Copy(coded) => coded.code,
            Error::Log(error) => error.code(),
        }
    }

    /// Whether another attempt can succeed.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Log(error) => error.class(),
            _ if [Code::POSTGRES_VALUE, Code::POSTGRES_DIVERGED].contains(&self.code()) => {
                ErrorClass::Fatal
            }
            _ => ErrorClass::Retry,
        }
    }

    /// Its code and text.
    pub fn coded(&self) -> Coded {
        Coded::new(self.code(), self.to_string())
    }
}
