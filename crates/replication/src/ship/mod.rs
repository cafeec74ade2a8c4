//! Replicates the log between members: frames out, reports back.
//!
//! In: the shipper's frames ([`Window`]) and its log; on the other side a member's connection. Out:
//! the same frames, byte for byte, in every member's log; each member's reports; its promises.
//!
//! Shipper: [`fence`] collects promises, [`adopt`] chooses the log, [`fetch`] gets what is missing,
//! [`sender`] keeps one member up to date, [`OwnLog`] the shipper's own. Member: [`serve`] answers one
//! connection; [`repair`] repairs a corrupt segment. What a lagging member needs and this log has deleted
//! comes from the archive.
//!
//! Invariants: an append names the record before it (I15); a report is sent only to the shipper it was made for (I5);
//! the greatest (epoch, LSN) of a fence quorum is adopted, never the second best (I7); a member votes only under its
//! registered incarnation and with the log that it once reported (I16).
//!
//! `quorum` decides what is committed, and `log` decides which shipper may append.

pub mod adopt;
mod commit_delay;
mod error;
pub mod fence;
pub mod fetch;
pub mod latest;
pub mod repair;
pub mod message;
mod own;
mod past;
mod request;
pub mod sender;
pub mod serve;
mod window;

#[cfg(test)]
mod tests;

pub use own::{OwnLog, OwnLogChange};
pub use window::Window;
