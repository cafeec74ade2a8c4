//! What can go wrong between members.

use plimsoll_node::cluster::{ErrorClass, MemberName, Shipper};
use plimsoll_node::explain::{Code, of_log};
use plimsoll_node::wire;
use wal::LogPoint;

use crate::archive;
use crate::log;

/// An error of one member's connection, or of an adoption.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection.
    #[error("connection to member {member}")]
    Wire {
        /// Whose.
        member: MemberName,
        /// Why.
        source: wire::Error,
    },
    /// The other side closed.
    #[error("member {member} closed the connection")]
    Closed {
        /// Which.
        member: MemberName,
    },
    /// The other side said nothing in time.
    #[error("member {member} has not answered for {seconds} s")]
    Silent {
        /// Which.
        member: MemberName,
        /// How long.
        seconds: u64,
    },
    /// The other side sends, but so slowly that an adoption would never end.
    #[error("member {member} sent only {bytes} bytes of its log in {seconds} s")]
    Slow {
        /// Which.
        member: MemberName,
        /// What arrived.
        bytes: usize,
        /// In which time of waiting for it.
        seconds: u64,
    },
    /// The member answered under another name than its address was given for.
    #[error("the member at {member}'s address identifies itself as {answered:?}")]
    WrongMember {
        /// Expected.
        member: MemberName,
        /// What it said.
        answered: String,
    },
    /// A message that this version does not know, or that is cut short.
    #[error("member {member} sent an invalid message of kind {kind}: {reason}")]
    BadMessage {
        /// Who.
        member: MemberName,
        /// Its kind.
        kind: u8,
        /// What is wrong with it.
        reason: String,
    },
    /// A newer epoch was promised: this one is over.
    #[error("fenced: member {member} has accepted epoch {}", .promised.epoch)]
    Fenced {
        /// Who.
        member: MemberName,
        /// To whom.
        promised: Shipper,
    },
    /// The chosen log did not arrive up to its end.
    #[error(
        "the new epoch needs the log of member {member} up to {tail}, but received it only up to {got:?}"
    )]
    Incomplete {
        /// Who.
        member: MemberName,
        /// Its promised end.
        tail: LogPoint,
        /// What arrived.
        got: Option<LogPoint>,
    },
    /// The member lags behind the beginning of this log.
    #[error(
        "member {member} needs LSN {needed}, but this log starts at LSN {first} and earlier \
         records were deleted: give it a new log directory and run `plimsoll member replace \
         {member}`"
    )]
    Removed {
        /// Who.
        member: MemberName,
        /// What it needs next.
        needed: wal::Lsn,
        /// What there is.
        first: wal::Lsn,
    },
    /// This log lags behind the beginning of the one that it is to become.
    #[error(
        "the log of member {member} starts at LSN {first}, and the earlier records that this \
         member needs were deleted: stop this agent, move its log directory away, start it, and \
         run `plimsoll member replace` for it"
    )]
    Trimmed {
        /// Whose log was asked for.
        member: MemberName,
        /// Its first record.
        first: wal::Lsn,
    },
    /// The same, and the archive cannot help now.
    #[error(
        "the log of member {member} starts at LSN {first}, and the earlier records that this \
         member needs cannot be fetched from the archive"
    )]
    Past {
        /// Whose log was asked for.
        member: MemberName,
        /// Its first record.
        first: wal::Lsn,
        /// Why it does not come.
        source: Box<archive::Error>,
    },
    /// A member lags behind the beginning of this log, and the archive cannot help now.
    #[error("member {member} needs LSN {needed}, which is only in the archive")]
    Archive {
        /// Who.
        member: MemberName,
        /// What it needs next.
        needed: wal::Lsn,
        /// Why it does not come.
        source: Box<archive::Error>,
    },
    /// The member has not the same records, or they cannot be written here.
    #[error("cannot repair a corrupt segment from the log of member {member}")]
    NotMended {
        /// Who was asked.
        member: MemberName,
        /// Why not.
        source: wal::Error,
    },
    /// This member's log.
    #[error(transparent)]
    Log(#[from] log::Error),
    /// A read of this member's log.
    #[error("cannot read the log")]
    Read(#[from] wal::Error),
}

impl Error {
    /// What the supervisor does.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Fenced { .. } => ErrorClass::Fenced,
            Error::Log(error) => error.class(),
            Error::Trimmed { .. } | Error::Past { .. } => ErrorClass::Retry,
            // Removed while it was being read: the next connection says what is missing. Damage is
            // repaired meanwhile.
            Error::Read(
                wal::Error::Cut(_) | wal::Error::Gone { .. } | wal::Error::Damaged { .. },
            ) => ErrorClass::Retry,
            Error::Read(_) => ErrorClass::Fatal,
            _ => ErrorClass::Reconnect,
        }
    }

    /// Its page.
    pub fn code(&self) -> Code {
        match self {
            Error::Wire { source, .. } => source.code(),
            Error::Closed { .. } | Error::Silent { .. } | Error::Slow { .. } => Code::MEMBER_SILENT,
            Error::WrongMember { .. } => Code::MEMBER_NAME,
            Error::BadMessage { .. } => Code::MEMBER_MESSAGE,
            Error::Fenced { .. } => Code::FENCED,
            Error::Incomplete { .. } => Code::CHOSEN_LOG_LOST,
            Error::Removed { .. } | Error::Trimmed { .. } => Code::LOG_GONE,
            Error::Past { source, .. } | Error::Archive { source, .. } => source.code(),
            Error::Log(error) => error.code(),
            Error::Read(error) | Error::NotMended { source: error, .. } => of_log(error),
        }
    }
}
