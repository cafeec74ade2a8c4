//! Why physical replication cannot go on.

use std::error::Error as _;
use std::io;

use plimsoll_node::cluster::{ErrorClass, causes};
use plimsoll_node::explain::{Code, Coded, of_log};

use crate::login::Failure;

/// SQLSTATE `cannot_connect_now`: the server starts, recovers from a crash or shuts down.
const CANNOT_CONNECT_NOW: &str = "57P03";
const INVALID_CATALOG_NAME: &str = "3D000";
const NOT_IN_PREREQUISITE_STATE: &str = "55000";

/// An error whose text gives the cause and the fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    pub kind: Kind,
    /// For the operator.
    pub text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The server's port refuses connections, or the server is starting or shutting down.
    Down,
    /// No answer in time.
    Timeout,
    /// The server refuses the login.
    Login,
    /// The database does not exist, or accepts no connections.
    Database,
    /// Any other failure of a connection or statement.
    Server,
    /// The server has sent all WAL of a timeline. A new connection continues on the next one.
    TimelineEnded,
    /// The server cannot be a member until an operator changes something.
    Unfit,
    /// The server's WAL is not the log's.
    Diverged,
    /// As `Diverged`, and only a new copy helps.
    NeedsRebuild,
    /// The log lacks WAL that the standby needs.
    Missing,
    /// The standby cannot follow a new timeline until it is restarted.
    TornRecord,
    /// One of PostgreSQL's programs, a hook or a file operation.
    Program,
    /// The log cannot be read.
    Log(Code),
}

impl Error {
    pub fn new(kind: Kind, text: impl Into<String>) -> Error {
        Error { kind, text: text.into() }
    }

    /// The peer sent something that the protocol does not allow.
    pub fn protocol(what: impl std::fmt::Display) -> Error {
        Error::new(Kind::Server, format!("replication protocol violation: {what}"))
    }

    /// An error that the server sent.
    pub fn of_server(state: &str, text: String) -> Error {
        let kind = match state {
            CANNOT_CONNECT_NOW => Kind::Down,
            INVALID_CATALOG_NAME | NOT_IN_PREREQUISITE_STATE => Kind::Database,
            _ if state.starts_with("28") => Kind::Login,
            _ => Kind::Server,
        };
        Error { kind, text }
    }

    /// Prefixes the message with the action that failed.
    #[must_use]
    pub fn during(self, action: impl std::fmt::Display) -> Error {
        Error { text: format!("cannot {action}: {}", self.text), ..self }
    }

    pub fn code(&self) -> Code {
        match self.kind {
            Kind::Down
            | Kind::Timeout
            | Kind::Login
            | Kind::Database
            | Kind::Server
            | Kind::TimelineEnded
            | Kind::TornRecord => Code::POSTGRES_SERVER,
            Kind::Unfit => Code::POSTGRES_UNFIT,
            Kind::Diverged | Kind::NeedsRebuild => Code::WAL_DIVERGED,
            Kind::Missing => Code::WAL_MISSING,
            Kind::Program => Code::POSTGRES_PROGRAM,
            Kind::Log(code) => code,
        }
    }

    /// `Fatal` if the cause is on this host and is not transient.
    pub fn class(&self) -> ErrorClass {
        match self.code() {
            Code::POSTGRES_SERVER => ErrorClass::Reconnect,
            _ => ErrorClass::Fatal,
        }
    }

    pub fn coded(&self) -> Coded {
        Coded::new(self.code(), self.text.clone())
    }
}

/// Runs `work`, which does disk I/O, on a blocking thread.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Error::new(Kind::Server, error.to_string()))?
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        let refused = error.kind() == io::ErrorKind::ConnectionRefused;
        Error::new(if refused { Kind::Down } else { Kind::Server }, error.to_string())
    }
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Error {
        if let Some(server) = error.as_db_error() {
            let more =
                server.detail().into_iter().chain(server.hint()).map(|more| format!(" ({more})"));
            return Error::of_server(
                server.code().code(),
                format!("{}{}", server.message(), more.collect::<String>()),
            );
        }
        let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
        let refused = cause.is_some_and(|cause| cause.kind() == io::ErrorKind::ConnectionRefused);
        Error::new(if refused { Kind::Down } else { Kind::Server }, causes(&error))
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match failure {
            Failure::Driver(error) => error.into(),
            Failure::Socket(error) => error.into(),
            Failure::Unfit(why) => Error::new(Kind::Unfit, why),
        }
    }
}

impl From<wal::Error> for Error {
    fn from(error: wal::Error) -> Error {
        Error::new(Kind::Log(of_log(&error)), causes(&error))
    }
}

/// Fails with [`Kind::Timeout`] if `work` takes longer than `limit`.
pub(super) async fn within<T>(
    limit: std::time::Duration,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let late = |_| Error::new(Kind::Timeout, format!("no answer within {} s", limit.as_secs()));
    tokio::time::timeout(limit, work).await.map_err(late)?
}

plimsoll_node::wrap_errors!(Error);
