//! Errors that end an epoch, a rejoin or an agent.

use std::fmt::Display;
use std::io;

use plimsoll_node::Error;
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;
use wal::BinlogPosition;

/// The binlog ends before the recovered log does, or has something else there.
#[derive(Debug, thiserror::Error)]
#[error(
    "{server} has lost acknowledged data: the log has its transactions up to \
     {position}{gtid}, but {found}. It cannot be the source. Rebuild it from a replica's \
     backup, or promote another server"
)]
pub(crate) struct LostTransactions {
    pub server: String,
    /// The log's end in that server's binlog.
    pub position: BinlogPosition,
    /// The last transaction's GTID in parentheses, or nothing.
    pub gtid: String,
    pub found: String,
}

impl From<LostTransactions> for Error {
    fn from(lost: LostTransactions) -> Error {
        Error::wrap(ErrorClass::Fatal, Code::LOST_ITS_TAIL, lost)
    }
}

/// `problems` includes their fixes.
pub(crate) fn not_a_source(host: &str, port: u16, problems: &str) -> Error {
    let address = plimsoll_node::address::join(host, port);
    Error::retry(Code::NOT_A_SOURCE, format!("{address} cannot be the source yet: {problems}"))
}

/// A former source is still writable.
pub(crate) fn still_open(waiting: u64) -> Error {
    let text = format!(
        "another server is the source now, and this one still takes clients ({waiting} COMMITs \
         wait there and will never be acknowledged)"
    );
    Error::retry(Code::FORMER_OPEN, text)
}

/// A former source has `tail` after the log's `end` in its binlog.
pub(crate) fn ahead(end: &BinlogPosition, tail: &str, why: &str) -> Error {
    let text = format!(
        "this server was the source, and after {end} it has {tail}, which the cluster's log \
         lacks. That is not undone automatically: {why}. Run `plimsoll rejoin --replica NAME` to \
         see the transactions and to replay or drop them"
    );
    Error::fatal(Code::FORMER_AHEAD, text)
}

pub(crate) fn state_file(error: io::Error) -> Error {
    Error::retry(Code::LOG_IO, "cannot write to agent.data_dir").because(error)
}

/// `by` is a member or the coordinator.
pub(crate) fn fenced(by: impl Display) -> Error {
    let text = format!("this source is fenced: {by} has accepted a newer epoch");
    Error::new(ErrorClass::Fenced, Code::FENCED, text)
}

/// An operator has replaced the quorum policy without a quorum under the former one.
pub(crate) fn policy_replaced() -> Error {
    Error::reconnect(
        Code::QUORUM_DEGRADED,
        "the quorum policy was replaced while this epoch was starting: a new epoch starts under \
         the new policy",
    )
}

/// The restarted server needs a new epoch (I17).
pub(crate) fn restarted() -> Error {
    Error::reconnect(Code::SERVER_RESTARTED, "the server has stopped or restarted")
}

/// The next epoch starts at once, without an alarm.
pub(crate) fn source_moved() -> Error {
    let text = "the source's address leads to another server now";
    Error::new(ErrorClass::Fenced, Code::OTHER_SERVER, text)
}

pub(crate) fn runtime(error: io::Error) -> Error {
    let text = "the agent cannot start a runtime: check the limits on open files and threads";
    Error::fatal(Code::NO_THREAD, text).because(error)
}
