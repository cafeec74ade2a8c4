//! Errors of timestamp servers and their clients.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::{ErrorClass, MemberName, causes};
use plimsoll_node::explain::Code;

use super::message::Refusal;

/// Too few servers answered in time.
#[derive(Debug, thiserror::Error)]
#[error(
    "no timestamp in {waited:?}: {needed} of {servers} timestamp servers must answer{}",
    Listed(silent)
)]
pub struct Unavailable {
    pub waited: Duration,
    pub needed: usize,
    pub servers: usize,
    pub silent: Vec<SilentServer>,
}

impl From<Unavailable> for Error {
    fn from(unavailable: Unavailable) -> Error {
        Error::wrap(ErrorClass::Retry, Code::NO_TIMESTAMP, unavailable)
    }
}

/// A violation of I10.
#[derive(Debug, thiserror::Error)]
#[error(
    "the timestamp service went back before a timestamp that it had issued: a timestamp \
     server was started with an older copy of its state. Stop its agent and remove \
     timestamp.state there"
)]
pub struct Backwards;

impl From<Backwards> for Error {
    fn from(backwards: Backwards) -> Error {
        Error::wrap(ErrorClass::Fatal, Code::TIME_BACKWARDS, backwards)
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        let code = match refusal {
            Refusal::NotDurable => Code::TIMESTAMP_DISK,
            Refusal::OtherConfiguration => Code::TIMESTAMP_NOT_COUNTED,
            _ => Code::TIMESTAMP_PROTOCOL,
        };
        Error::wrap(ErrorClass::Retry, code, refusal)
    }
}

pub(super) fn protocol(peer: &str) -> Error {
    Error::reconnect(Code::TIMESTAMP_PROTOCOL, format!("timestamp protocol violation by {peer}"))
}

pub(super) fn silent(waited: Duration) -> Error {
    Error::reconnect(Code::NO_TIMESTAMP, format!("no answer in {waited:?}"))
}

pub(super) fn lost_state() -> Error {
    let text =
        "its timestamp server has lost its state; run `plimsoll timestamp replace` for its member";
    Error::reconnect(Code::TIMESTAMP_NOT_COUNTED, text)
}

/// The arguments are the newest configurations that the two know.
pub(super) fn other_configuration(server: u64, client: u64) -> Error {
    let text = format!(
        "it does not serve this client's timestamp server configuration {client} (its newest is {server}); a change \
         is in progress, or one of them has not yet received the coordinator's update"
    );
    Error::reconnect(Code::TIMESTAMP_NOT_COUNTED, text)
}

pub(super) fn corrupt_state(path: &Path, problem: &str) -> Error {
    let fix =
        "Remove the file, start the agent, and run `plimsoll timestamp replace` for this member";
    Error::fatal(Code::TIMESTAMP_STATE, format!("{}: {problem}. {fix}", path.display()))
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
