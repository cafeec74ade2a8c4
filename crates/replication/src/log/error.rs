//! Errors of a member's log.

use std::io;
use std::path::PathBuf;

use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::{Code, of_log};
use wal::Lsn;

use super::Refusal;

/// An error of the log service. Any of class `Fatal` ends the process: the log on disk stays as it is.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the log has failed")]
    Log(#[from] wal::Error),
    /// The promise could not be read or made durable.
    #[error(
        "{}: cannot read or write the fencing promise; repair the disk, or start this member with \
         a new log directory and run `plimsoll member replace`",
        path.display()
    )]
    Promise { path: PathBuf, source: io::Error },
    /// The log thread could not be spawned.
    #[error("{}: cannot start the log thread", path.display())]
    Thread { path: PathBuf, source: io::Error },
    /// A shipper asked to truncate visible records, so its log lacks committed ones (I13).
    #[error(
        "refused to truncate the log after LSN {keep:?} for epoch {epoch}: records up to LSN \
         {visible} are committed and may have been applied"
    )]
    CutBelowVisible {
        /// The shipper's epoch.
        epoch: wal::Epoch,
        /// The last record that would remain.
        keep: Option<Lsn>,
        /// The last visible record.
        visible: Lsn,
    },
    /// A frame names an epoch above its shipper's, or does not follow the record before it.
    #[error(
        "epoch {epoch} sent a frame that starts at LSN {first} of epoch {frame_epoch} and cannot \
         follow {before:?}"
    )]
    OutOfOrder {
        /// The shipper's epoch.
        epoch: wal::Epoch,
        frame_epoch: wal::Epoch,
        /// The frame's first record.
        first: Lsn,
        /// The record it should follow.
        before: Option<Lsn>,
    },
    /// Refused at the gate.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The log's thread has ended. Its join handle has the cause.
    #[error("the log has stopped")]
    Stopped,
}

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Refused(Refusal::Fenced { .. }) => ErrorClass::Fenced,
            Error::Refused(_) => ErrorClass::Retry,
            Error::Log(wal::Error::Full { .. }) => ErrorClass::Retry,
            _ => ErrorClass::Fatal,
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Log(error) => of_log(error),
            Error::Promise { .. } => Code::PROMISE,
            Error::Thread { .. } => Code::NO_THREAD,
            Error::CutBelowVisible { .. } => Code::CUT_REFUSED,
            Error::OutOfOrder { .. } | Error::Refused(Refusal::BadFrame) => Code::FRAME_REFUSED,
            Error::Refused(Refusal::Fenced { .. }) => Code::FENCED,
            Error::Refused(Refusal::NotMatched) => Code::LOG_CUT,
            Error::Refused(Refusal::NoRoom) => Code::DISK_FULL,
            Error::Refused(Refusal::Removed { .. }) => Code::LOG_GONE,
            Error::Stopped => Code::DEFECT,
        }
    }
}

plimsoll_node::wrap_errors!(Error);
