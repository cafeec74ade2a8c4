//! Errors of a connection to a member, and of recovering the log in a new epoch.

use std::fmt::Display;

use plimsoll_node::cluster::{ErrorClass, MemberName, Shipper};
use plimsoll_node::explain::{Code, of_log};
use plimsoll_node::{Error, wire};
use wal::{LogPoint, Lsn};

#[derive(Debug, thiserror::Error)]
#[error("fenced: member {member} has accepted epoch {}", .promised.epoch)]
pub(super) struct Fenced {
    pub member: MemberName,
    pub promised: Shipper,
}

impl From<Fenced> for Error {
    fn from(fenced: Fenced) -> Error {
        Error::wrap(ErrorClass::Fenced, Code::FENCED, fenced)
    }
}

/// This log ends before the start of the log that it must copy.
#[derive(Debug, thiserror::Error)]
#[error(
    "the log of member {member} starts at LSN {first}, and the earlier records that this \
     member needs were deleted: stop this agent, move its log directory away, start it, and \
     run `plimsoll member replace` for it"
)]
pub(super) struct Trimmed {
    pub member: MemberName,
    pub first: Lsn,
}

impl From<Trimmed> for Error {
    fn from(trimmed: Trimmed) -> Error {
        Error::wrap(ErrorClass::Retry, Code::LOG_GONE, trimmed)
    }
}

/// As [`Trimmed`], while the archive fails.
pub(super) fn trimmed_and_not_archived(member: &MemberName, first: Lsn, error: Error) -> Error {
    let text = format!(
        "the log of member {member} starts at LSN {first}, and the earlier records that this \
         member needs cannot be fetched from the archive"
    );
    Error::retry(error.code(), text).because(error)
}

/// The member's log ends before the start of this one.
pub(super) fn removed(member: &MemberName, needed: Lsn, first: Lsn) -> Error {
    let text = format!(
        "member {member} needs LSN {needed}, but this log starts at LSN {first} and earlier \
         records were deleted: give it a new log directory and run `plimsoll member replace \
         {member}`"
    );
    Error::reconnect(Code::LOG_GONE, text)
}

/// As [`removed`], while the archive fails.
pub(super) fn only_archived(member: &MemberName, needed: Lsn, error: Error) -> Error {
    let text = format!("member {member} needs LSN {needed}, which is only in the archive");
    Error::reconnect(error.code(), text).because(error)
}

pub(super) fn connection(member: &MemberName, error: wire::Error) -> Error {
    Error::reconnect(error.code(), format!("connection to member {member}")).because(error)
}

pub(super) fn closed(member: &MemberName) -> Error {
    Error::reconnect(Code::MEMBER_SILENT, format!("member {member} closed the connection"))
}

pub(super) fn silent(member: &MemberName, seconds: u64) -> Error {
    Error::reconnect(
        Code::MEMBER_SILENT,
        format!("member {member} has not answered for {seconds} s"),
    )
}

pub(super) fn invalid_message(member: &MemberName, kind: u8, reason: impl Display) -> Error {
    let text = format!("member {member} sent an invalid message of kind {kind}: {reason}");
    Error::reconnect(Code::MEMBER_MESSAGE, text)
}

pub(super) fn incomplete(member: &MemberName, tail: LogPoint, got: Option<LogPoint>) -> Error {
    let text = format!(
        "the new epoch needs the log of member {member} up to {tail}, but received it only up to {got:?}"
    );
    Error::reconnect(Code::CHOSEN_LOG_LOST, text)
}

pub(super) fn not_repaired(member: &MemberName, error: wal::Error) -> Error {
    let text = format!("cannot repair a corrupt segment from the log of member {member}");
    Error::reconnect(of_log(&error), text).because(error)
}
