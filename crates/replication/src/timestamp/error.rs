//! Why there is no timestamp, or no timestamp server.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::{ErrorClass, MemberName, causes};
use plimsoll_node::explain::Code;
use plimsoll_node::wire;

use super::RUN_COUNT_MAX;
use super::message::Refusal;

/// What can go wrong with timestamps.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A run of no or too many timestamps was asked for.
    #[error("{0} timestamps were requested; the count must be 1 to {RUN_COUNT_MAX}")]
    RunCount(u32),
    /// Too few servers answered in time.
    #[error(
        "no timestamp in {waited:?}: {needed} of {servers} timestamp servers must answer{}",
        Listed(silent)
    )]
    Unavailable {
        /// What was waited.
        waited: Duration,
        /// M.
        needed: usize,
        /// N.
        servers: usize,
        /// Those that do not answer, and why.
        silent: Vec<SilentServer>,
    },
    /// Nobody has said yet who the servers are.
    #[error(
        "no timestamp in {waited:?}: the coordinator has not yet sent the list of timestamp servers"
    )]
    NoServers {
        /// What was waited.
        waited: Duration,
    },
    /// A server's run does not follow what was returned before (I10): some server lost its state.
    #[error(
        "the timestamp service went back before a timestamp that it had issued: a timestamp \
         server was started with an older copy of its state. Stop its agent and remove \
         timestamp.state there"
    )]
    Backwards,
    /// The connection to a server.
    #[error(transparent)]
    Wire(#[from] wire::Error),
    /// The other side speaks, but not this protocol.
    #[error("timestamp protocol violation by {0}")]
    Protocol(String),
    /// A server did not answer, but its connection stands.
    #[error("no answer in {0:?}")]
    Silent(Duration),
    /// A server said no.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Another life of a server's state than the one that was counted in.
    #[error(
        "its timestamp server has lost its state; run `plimsoll timestamp replace` for its member"
    )]
    LostState,
    /// One of the two has not heard yet who the servers are now.
    #[error(
        "it does not serve this client's timestamp server configuration {client} (its newest is {server}); a change \
         is in progress, or one of them has not yet received the coordinator's update"
    )]
    OtherConfiguration {
        /// The newest that the server knows of.
        server: u64,
        /// The newest that the client knows of.
        client: u64,
    },
    /// The system gives no thread.
    #[error("cannot start the timestamp server's thread")]
    Thread {
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// The state's folder or file cannot be worked with. Nothing of it is lost.
    #[error("{}: cannot {action}", path.display())]
    State {
        /// File or folder.
        path: PathBuf,
        /// What was tried.
        action: &'static str,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// A write was not confirmed by the disk. Whether it is there, only a restart can tell.
    #[error("{}: the disk did not confirm a write; the timestamp server is stopping", path.display())]
    Sync {
        /// File or folder.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// Not what was written.
    #[error(
        "{}: {what}. Remove the file, start the agent, and run `plimsoll timestamp replace` for this \
         member", path.display()
    )]
    StateDamaged {
        /// The file.
        path: PathBuf,
        /// How it shows.
        what: &'static str,
    },
}

impl Error {
    /// What to do about it.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Unavailable { .. }
            | Error::NoServers { .. }
            | Error::Refused(_)
            | Error::State { .. } => ErrorClass::Retry,
            Error::Silent(_)
            | Error::Protocol(_)
            | Error::LostState
            | Error::OtherConfiguration { .. } => ErrorClass::Reconnect,
            Error::Wire(error) => error.class(),
            Error::RunCount(_)
            | Error::Backwards
            | Error::Sync { .. }
            | Error::StateDamaged { .. }
            | Error::Thread { .. } => ErrorClass::Fatal,
        }
    }

    /// Its page.
    pub fn code(&self) -> Code {
        match self {
            Error::RunCount(_) => Code::DEFECT,
            Error::Unavailable { .. } | Error::NoServers { .. } | Error::Silent(_) => {
                Code::NO_TIMESTAMP
            }
            Error::Backwards => Code::TIME_BACKWARDS,
            Error::Wire(error) => error.code(),
            Error::Refused(Refusal::NotDurable) => Code::TIMESTAMP_DISK,
            Error::Refused(Refusal::OtherConfiguration)
            | Error::OtherConfiguration { .. }
            | Error::LostState => Code::TIMESTAMP_NOT_COUNTED,
            Error::Protocol(_) | Error::Refused(_) => Code::TIMESTAMP_PROTOCOL,
            Error::State { .. } => Code::TIMESTAMP_DISK,
            Error::Sync { .. } => Code::TIMESTAMP_SYNC,
            Error::StateDamaged { .. } => Code::TIMESTAMP_STATE,
            Error::Thread { .. } => Code::SYSTEM,
        }
    }
}

/// A timestamp server that does not answer.
#[derive(Debug, Clone)]
pub struct SilentServer {
    /// The member that hosts it.
    pub member: MemberName,
    /// `host:port` of that member.
    pub address: String,
    /// The last thing that went wrong with it; `None` if nothing has yet.
    pub reason: Option<Arc<Error>>,
}

impl fmt::Display for SilentServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {} (", self.member, self.address)?;
        match &self.reason {
            None => f.write_str("no answer yet")?,
            Some(error) => f.write_str(&causes(&**error))?,
        }
        f.write_str(")")
    }
}

struct Listed<'a>(&'a [SilentServer]);

impl fmt::Display for Listed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, server) in self.0.iter().enumerate() {
            write!(f, "{} {server}", if index == 0 { ", but these do not:" } else { "," })?;
        }
        Ok(())
    }
}
