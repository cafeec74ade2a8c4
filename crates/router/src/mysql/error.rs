//! The router's own errors, in the form that a server would give them, with a PLM code.

use std::time::Duration;

use bytes::BytesMut;
use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::server::table::error_packet;
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;

use crate::error_count::count;
use crate::fleet::Unserved;
use crate::level::BadReadOptions;
use crate::unreplicated;

/// Marks an error as PLM840.
pub(super) const CHECKING_LOGIN: &str = "checking the client's login";
/// Marks an error as PLM840 that ends the session, so that a pool opens another.
pub(super) const LOGIN_OUTDATED: &str = "logging in with the session's password";

/// An error that the router itself gives to a command or a session. Servers' errors are relayed unchanged.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An unknown user or a wrong password.
    #[error("Access denied for user '{user}'@'{host}' (using password: {})", yes(*.password))]
    Denied { user: String, host: String, password: bool },
    /// No session slot is free.
    #[error("Too many connections: the router's limit is {limit}")]
    Full {
        /// `router.connections`.
        limit: usize,
    },
    /// An invalid login packet.
    #[error("Bad handshake: {what}")]
    Handshake { what: &'static str },
    /// A packet that cannot be read.
    #[error("Malformed communication packet: {what}")]
    Malformed { what: &'static str },
    /// A command that no router can pass on, or that does not exist.
    #[error("Unknown command: the router does not support {name} (0x{command:02x})")]
    Command {
        command: u8,
        /// Its name, where it has one.
        name: &'static str,
    },
    /// The server that the session needs cannot be used for it.
    #[error("{server} cannot be used for this session: {}", plimsoll_node::cluster::causes(.source))]
    Server {
        server: String,
        #[source]
        source: protocol::Error,
    },
    /// An error whose number and whole message are chosen where it occurs.
    #[error("{message}")]
    Verbatim { code: Code, number: u16, state: &'static str, message: String },
    /// The connection was lost while the statement ran, or its commit was not confirmed.
    #[error(
        "the connection to {server} was lost while the statement ran, or the quorum did not \
         confirm its commit: it may or may not have taken effect"
    )]
    Uncertain { server: String },
    /// The connection was lost between two statements of a transaction.
    #[error(
        "the connection to {server} was lost: the transaction is rolled back; try restarting transaction"
    )]
    RolledBack { server: String },
    /// The connection was lost with session state that cannot be restored on another.
    #[error(
        "the connection to {server} was lost, and with it this session's {what}; connect again"
    )]
    StateLost {
        server: String,
        /// The kind of state that was lost.
        what: &'static str,
    },
    /// An unknown or closed prepared statement.
    #[error("Unknown prepared statement handler ({id}) given to {command}")]
    Statement {
        /// The id that the client uses.
        id: u32,
        command: &'static str,
    },
    /// `SHOW PLIMSOLL …` and its like have no binary form.
    #[error("This command is not supported in the prepared statement protocol yet")]
    NotPrepared,
    /// No server can run the statement now.
    #[error(transparent)]
    Unserved(#[from] Unserved),
    /// Invalid read options.
    #[error(transparent)]
    ReadOptions(#[from] BadReadOptions),
    /// Prepared statements are kept as text, to prepare them again elsewhere.
    #[error(
        "Can't prepare the statement: the session's prepared statements would exceed the router's \
         limit of {limit} bytes; close some, or send long values as parameters"
    )]
    Statements { limit: usize },
    /// KILL names an unknown session.
    #[error("Unknown thread id: {id}")]
    NoSuchSession { id: u64 },
    /// KILL names another user's session.
    #[error("You are not owner of thread {id}")]
    NotOwner { id: u64 },
    /// A KILL has ended the session.
    #[error("Connection was killed")]
    Killed,
    /// The session did nothing for too long.
    #[error(
        "The client was disconnected by the router because of inactivity: {after:?} without a command"
    )]
    Idle { after: Duration },
}

fn yes(password: bool) -> &'static str {
    if password { "YES" } else { "NO" }
}

impl Error {
    /// For a statement that would bypass replication, or has.
    pub(crate) fn unreplicated(text: impl std::fmt::Display) -> Error {
        Error::Verbatim {
            code: Code::ROUTER_UNREPLICATED,
            number: unreplicated::NUMBER,
            state: unreplicated::STATE,
            message: unreplicated::message(text),
        }
    }

    /// The error number and SQLSTATE, as the servers use them. `08007` is the standard's state for an unknown outcome,
    /// and `40001` makes drivers retry the transaction.
    fn number(&self) -> (u16, &str) {
        match self {
            Error::Denied { .. } => (1045, "28000"),
            Error::Full { .. } => (1040, "08004"),
            Error::Handshake { .. } => (1043, "08S01"),
            Error::Malformed { .. } => (1835, "HY000"),
            Error::Command { .. } => (1047, "08S01"),
            Error::Server { source: protocol::Error::Server { code, state, .. }, .. } => {
                (*code, if state.len() == 5 { state } else { "HY000" })
            }
            Error::Server { .. } | Error::StateLost { .. } => (1053, "08S01"),
            Error::Verbatim { number, state, .. } => (*number, state),
            Error::Uncertain { .. } => (1105, "08007"),
            Error::RolledBack { .. } => (1213, "40001"),
            Error::Statement { .. } => (1243, "HY000"),
            Error::Statements { .. } => (1461, "42000"),
            Error::NoSuchSession { .. } => (1094, "HY000"),
            Error::NotOwner { .. } => (1095, "HY000"),
            Error::NotPrepared => (1295, "HY000"),
            // Drivers treat 1053 as a lost connection and 3024 as a timeout. The statement did not run.
            Error::Unserved(Unserved::NoSource { .. } | Unserved::Unknown { .. }) => {
                (1053, "08S01")
            }
            Error::Unserved(error) if error.class() == ErrorClass::Retry => (3024, "HY000"),
            Error::Unserved(_) | Error::ReadOptions(_) => (1231, "42000"),
            Error::Killed => (1317, "70100"),
            Error::Idle { .. } => (4031, "HY000"),
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Denied { .. }
            | Error::Server {
                source: protocol::Error::Server { during: CHECKING_LOGIN | LOGIN_OUTDATED, .. },
                ..
            } => Code::ROUTER_LOGIN,
            Error::Full { .. } => Code::ROUTER_FULL,
            Error::Handshake { .. } | Error::Malformed { .. } => Code::ROUTER_CLIENT,
            Error::Command { .. } => Code::ROUTER_COMMAND,
            Error::Verbatim { code, .. } => *code,
            Error::Server { .. } => Code::ROUTER_SERVER,
            Error::Uncertain { .. } => Code::ROUTER_UNCERTAIN,
            Error::RolledBack { .. } => Code::ROUTER_ROLLED_BACK,
            Error::StateLost { .. } => Code::ROUTER_STATE_LOST,
            Error::Statement { .. } | Error::Statements { .. } => Code::ROUTER_STATEMENT,
            Error::NoSuchSession { .. } | Error::NotOwner { .. } | Error::Killed => {
                Code::ROUTER_KILL
            }
            Error::Idle { .. } => Code::ROUTER_IDLE,
            Error::NotPrepared => Code::ROUTER_COMMAND,
            Error::Unserved(error) => error.code(),
            Error::ReadOptions(error) => error.code(),
        }
    }

    /// Whether the session is closed after this error.
    pub(crate) fn ends_session(&self) -> bool {
        matches!(
            self,
            Error::Denied { .. }
                | Error::Full { .. }
                | Error::Handshake { .. }
                | Error::StateLost { .. }
                | Error::Killed
                | Error::Idle { .. }
                | Error::Server {
                    source: protocol::Error::Server { during: LOGIN_OUTDATED, .. },
                    ..
                }
        )
    }

    /// Builds the error packet, and counts the error in the metrics.
    pub fn packet(&self) -> BytesMut {
        count(self.code());
        let (number, state) = self.number();
        // A server's message is relayed unchanged.
        if let Error::Server { source: protocol::Error::Server { message, .. }, .. }
        | Error::Verbatim { message, .. } = self
        {
            return error_packet(number, &format!("#{state}{message}"));
        }
        error_packet(number, &format!("#{state}{self} ({})", self.code()))
    }

    /// An error packet in place of the greeting, where clients expect no SQLSTATE.
    pub(crate) fn packet_before_greeting(&self) -> BytesMut {
        count(self.code());
        error_packet(self.number().0, &format!("{self} ({})", self.code()))
    }
}
