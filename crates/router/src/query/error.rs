//! Errors of SQL over HTTP, and their responses.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use mysql_async::DriverError;
use plimsoll_node::explain::Code;
use plimsoll_node::token;
use serde_json::json;

use crate::error_count::count;
use crate::fleet::{Target, Unserved};
use crate::level::BadReadOptions;
use crate::rejection::Rejection;
use crate::unreplicated;

/// The largest row of a result. The driver holds one whole row in memory.
pub const ROW_MAX: usize = 16 << 20;

/// Why a request got no result, or an incomplete one.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no such path; see /v1/openapi.json")]
    NoPath,
    #[error("method not allowed for this path; see /v1/openapi.json")]
    NoMethod,
    /// An invalid body, header or parameter.
    #[error("{0}")]
    Request(String),
    /// Invalid read options.
    #[error(transparent)]
    ReadOptions(#[from] BadReadOptions),
    /// An invalid token.
    #[error(transparent)]
    Token(#[from] token::Error),
    /// A statement that needs a session.
    #[error("{0}")]
    Statement(&'static str),
    /// No server is available or fresh enough.
    #[error(transparent)]
    Unserved(#[from] Unserved),
    /// A server's error.
    #[error("the server returned error {number} ({state}): {message}")]
    Server {
        number: u16,
        /// SQLSTATE.
        state: String,
        message: String,
    },
    /// A statement that would bypass replication, or has.
    #[error("{0}")]
    Unreplicated(String),
    /// The connection could not be opened, or broke.
    #[error("{}", connection_failure(.0))]
    Connection(#[source] Box<mysql_async::Error>),
    /// The connection broke during a statement that may have written.
    #[error(
        "the connection to {server} was lost while the statement ran, or the quorum did not \
         confirm its commit: it may or may not have taken effect. If the request had an \
         Idempotency-Key, retry with the same key. Otherwise check the data before you retry"
    )]
    Unknown { server: String },
    /// All connections to a server are in use.
    #[error(
        "all {most} connections to {server} are in use; try again, or raise router.query.connections"
    )]
    Full { server: String, most: usize },
    #[error(
        "transaction {0} is not open on this router: it has ended, or was rolled back after being \
         idle for too long"
    )]
    NoTransaction(String),
    #[error("another request in this transaction is still in progress")]
    TransactionBusy,
    /// The transaction was rolled back, for this reason.
    #[error("the transaction is rolled back: {0}; begin a new one")]
    RolledBack(String),
    #[error(
        "this router has reached its limit of {most} open transactions; end some, or try again"
    )]
    TooManyTransactions { most: usize },
    #[error("this Idempotency-Key was used for another request; use a new key for each request")]
    KeyReused,
    #[error("the first request with this Idempotency-Key is still in progress; try again")]
    KeyBusy,
    /// An answer that cannot be kept for a retry.
    #[error(
        "the response exceeds {max} bytes, the most that can be stored for a retry; nothing was changed"
    )]
    TooLong { max: usize },
    #[error("the client has disconnected")]
    Gone,
}

/// Deadlock and lock wait timeout. A retry may succeed.
const PASSING: [u16; 2] = [1213, 1205];

impl Error {
    /// Converts a driver error. A broken connection is [`Error::Connection`].
    pub fn driver(error: mysql_async::Error) -> Error {
        match error {
            mysql_async::Error::Server(error) => {
                Error::Server { number: error.code, state: error.state, message: error.message }
            }
            mysql_async::Error::Driver(
                error @ (DriverError::StmtParamsMismatch { .. }
                | DriverError::MixedParams
                | DriverError::Params(_)),
            ) => Error::Request(format!("params: {error}")),
            other => Error::Connection(Box::new(other)),
        }
    }

    pub(super) fn unreplicated(text: impl std::fmt::Display) -> Error {
        Error::Unreplicated(unreplicated::message(text))
    }

    /// The outcome of a statement at `target` is unknown.
    pub(super) fn unknown(target: &Target) -> Error {
        Error::Unknown { server: target.name.to_string() }
    }

    /// Whether the server has rejected a write because it is read-only. Nothing was changed.
    pub(super) fn is_read_only(&self) -> bool {
        let Error::Server { number, message, .. } = self else { return false };
        Rejection::of(*number, message.as_bytes()).is_some_and(Rejection::is_read_only)
    }

    /// Whether the router closed the connection at a row that is too large. A retry would end the same way.
    pub(super) fn is_row_too_large(&self) -> bool {
        matches!(self, Error::Connection(error) if is_row_too_large(error))
    }

    pub fn code(&self) -> Code {
        match self {
            Error::NoPath | Error::NoMethod | Error::Request(_) | Error::Gone => Code::HTTP_REQUEST,
            Error::ReadOptions(error) => error.code(),
            Error::Token(error) => error.code(),
            Error::Statement(_) => Code::QUERY_STATEMENT,
            Error::Unserved(error) => error.code(),
            Error::Unreplicated(_) => Code::ROUTER_UNREPLICATED,
            Error::Server { .. } => Code::QUERY_SERVER,
            Error::Connection(_) | Error::Full { .. } => Code::QUERY_CONNECTION,
            Error::Unknown { .. } => Code::QUERY_UNKNOWN,
            Error::NoTransaction(_)
            | Error::TransactionBusy
            | Error::RolledBack(_)
            | Error::TooManyTransactions { .. } => Code::QUERY_TRANSACTION,
            Error::KeyReused | Error::KeyBusy | Error::TooLong { .. } => Code::QUERY_KEY,
        }
    }

    /// The status tells a client whether to retry.
    fn status(&self) -> StatusCode {
        match self {
            Error::Request(_)
            | Error::ReadOptions(_)
            | Error::Token(_)
            | Error::Statement(_)
            | Error::Gone => StatusCode::BAD_REQUEST,
            _ if self.is_row_too_large() => StatusCode::UNPROCESSABLE_ENTITY,
            // The fleet parses tokens, but an invalid one is the client's error.
            Error::Unserved(Unserved::Token(_)) => StatusCode::BAD_REQUEST,
            Error::NoPath | Error::NoTransaction(_) => StatusCode::NOT_FOUND,
            Error::NoMethod => StatusCode::METHOD_NOT_ALLOWED,
            Error::Server { number, .. } if PASSING.contains(number) => StatusCode::CONFLICT,
            Error::TransactionBusy | Error::RolledBack(_) | Error::KeyBusy => StatusCode::CONFLICT,
            Error::Server { .. }
            | Error::Unreplicated(_)
            | Error::KeyReused
            | Error::TooLong { .. } => StatusCode::UNPROCESSABLE_ENTITY,
            Error::Unknown { .. } => StatusCode::BAD_GATEWAY,
            Error::Unserved(_)
            | Error::Connection(_)
            | Error::Full { .. }
            | Error::TooManyTransactions { .. } => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// `{"error", "code"}`, and `number` and `state` for a server's error or [`Error::Unreplicated`].
    pub fn json(&self) -> serde_json::Value {
        let mut body_json = json!({ "error": self.to_string(), "code": self.code() });
        let (number, state) = match self {
            Error::Server { number, state, .. } => (*number, state.as_str()),
            Error::Unreplicated(_) => (unreplicated::NUMBER, unreplicated::STATE),
            _ => return body_json,
        };
        body_json["number"] = json!(number);
        body_json["state"] = json!(state);
        body_json
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        count(self.code());
        (self.status(), Json(self.json())).into_response()
    }
}

/// Whether the driver closed its connection at a row over [`ROW_MAX`]. It does not export the error's type.
fn is_row_too_large(error: &mysql_async::Error) -> bool {
    matches!(error, mysql_async::Error::Io(_)) && error.to_string().contains("max_allowed_packet")
}

/// The text of [`Error::Connection`].
fn connection_failure(error: &mysql_async::Error) -> String {
    if !is_row_too_large(error) {
        return format!("the connection to the server failed: {error}");
    }
    format!(
        "a row of the result exceeds the limit of {} MiB for SQL over HTTP; select less, or use a \
         MySQL driver. If the statement writes, it may have taken effect",
        ROW_MAX >> 20
    )
}
