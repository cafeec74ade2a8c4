//! Why a reader's command fails, and the error packet that a server would send for it.

use std::io;

use bytes::BytesMut;
use plimsoll_mysql::protocol::server::table::error_packet;
use plimsoll_mysql::{binlog, protocol, server};
use plimsoll_mysql_backend::{apply, feed};
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use plimsoll_replication::archive;

/// Clients cut an error message at 512 bytes, and the PLM code comes last.
const MESSAGE_MAX: usize = 480;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No member can serve this position.
    #[error("{0}")]
    Position(String),
    /// The position is not in this member's log, which may be behind.
    #[error("{0}")]
    Ahead(String),
    #[error("Error when executing command SHOW BINLOG EVENTS: {0}")]
    EventList(String),
    /// A later attempt, or another member, may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error("Access denied for {0}")]
    Denied(String),
    /// The reader's own account does not admit it.
    #[error("{message}")]
    Refused { number: (u16, &'static str), message: String },
    #[error("Access denied; you need the REPLICATION SLAVE privilege for this operation")]
    Privilege,
    /// Routers and drivers recognize it by the option's name.
    #[error(
        "This member is not the source, so its binlog port is --read-only; write through a router"
    )]
    ReadOnly,
    #[error("Too many connections: agent.binlog.connections is {0}")]
    Full(usize),
    #[error("Bad handshake: {0}")]
    Handshake(&'static str),
    #[error("Malformed communication packet: {0}")]
    Malformed(&'static str),
    #[error("The dump request exceeds the limit of 1 MiB")]
    TooLarge,
    #[error("The binlog port does not support {0}")]
    Unsupported(&'static str),
    #[error("This command is not supported in the prepared statement protocol at the binlog port")]
    NotPrepared,
    #[error("Unknown thread id: {0}")]
    NoSuchSession(u64),
    /// The local server's own answer.
    #[error("{message}")]
    Server { number: u16, state: String, message: String },
    /// No error can be sent to the client.
    #[error("the connection is closed")]
    Closed(#[from] io::Error),
}

impl Error {
    pub fn purged() -> Error {
        Error::Position(
            "the reader needs transactions that retention has deleted; rebuild the reader, or use a member that \
             retains more"
                .to_owned(),
        )
    }

    fn unavailable(what: &str, error: &dyn std::error::Error) -> Error {
        Error::Unavailable(format!("{what}: {}", causes(error)))
    }

    /// The error number and SQLSTATE. A native replica stops at 1236, and reconnects after the others.
    fn number(&self) -> (u16, &str) {
        match self {
            Error::Position(_) | Error::Ahead(_) => (1236, "HY000"),
            Error::EventList(_) => (1220, "HY000"),
            Error::Unavailable(_) | Error::Closed(_) => (1053, "08S01"),
            Error::Denied(_) => (1045, "28000"),
            Error::Refused { number, .. } => *number,
            Error::Privilege => (1227, "42000"),
            Error::ReadOnly => (1290, "HY000"),
            Error::Full(_) => (1040, "08004"),
            Error::Handshake(_) => (1043, "08S01"),
            Error::Malformed(_) => (1835, "HY000"),
            Error::TooLarge => (1153, "08S01"),
            Error::Unsupported(_) => (1235, "42000"),
            Error::NotPrepared => (1295, "HY000"),
            Error::NoSuchSession(_) => (1094, "HY000"),
            Error::Server { number, state, .. } => {
                (*number, if state.len() == 5 { state } else { "HY000" })
            }
        }
    }

    fn message(&self) -> String {
        let text = self.to_string();
        let code = match self {
            Error::Server { .. } => return text,
            Error::Position(_) | Error::Ahead(_) | Error::EventList(_) => Code::READER_POSITION,
            Error::Unavailable(_) | Error::Closed(_) => Code::BINLOG_SERVER,
            _ => Code::READER_REFUSED,
        };
        format!("{} ({code})", &text[..text.floor_char_boundary(MESSAGE_MAX)])
    }

    pub fn packet(&self) -> BytesMut {
        let (number, state) = self.number();
        error_packet(number, &format!("#{state}{}", self.message()))
    }

    /// In place of the greeting, where clients expect no SQLSTATE.
    pub(crate) fn first_packet(&self) -> BytesMut {
        error_packet(self.number().0, &self.message())
    }
}

impl From<wal::Error> for Error {
    fn from(error: wal::Error) -> Error {
        match error {
            wal::Error::Gone { .. } => Error::purged(),
            error => Error::unavailable("cannot read the log", &error),
        }
    }
}

impl From<binlog::Error> for Error {
    fn from(error: binlog::Error) -> Error {
        Error::unavailable("cannot decode an event in the log", &error)
    }
}

impl From<plimsoll_node::Error> for Error {
    fn from(error: plimsoll_node::Error) -> Error {
        match error.is::<archive::Gap>() {
            true => Error::purged(),
            false => Error::unavailable("the agent cannot read its server, log or archive", &error),
        }
    }
}

impl From<feed::Error> for Error {
    fn from(error: feed::Error) -> Error {
        match error {
            feed::Error::Archive(error) => error.into(),
            error => Error::unavailable("cannot unpack an archive object", &error),
        }
    }
}

impl From<protocol::Error> for Error {
    fn from(error: protocol::Error) -> Error {
        match error {
            protocol::Error::Server { code, state, message, .. } => {
                Error::Server { number: code, state, message }
            }
            error => Error::unavailable("this member's server does not answer", &error),
        }
    }
}

macro_rules! from_agents_query {
    ($($error:ty),*) => {$(
        impl From<$error> for Error {
            fn from(error: $error) -> Error {
                Error::unavailable("the agent cannot query its server", &error)
            }
        }
    )*};
}

from_agents_query!(server::Error, apply::Error);

impl From<tokio::task::JoinError> for Error {
    fn from(_: tokio::task::JoinError) -> Error {
        Error::Unavailable("the agent is stopping".to_owned())
    }
}
