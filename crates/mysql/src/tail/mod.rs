//! Receives the source's binlog as its (semi-synchronous) replica.
//!
//! In: a server's address and where to start. Out: whole transactions in binlog order, each with
//! whether the server waits for an ACK of its end; and an [`AckSender`] that sends such ACKs.
//!
//! Invariants: every event's CRC32 is verified before the event is used; nothing is left out (I9); only the holder of
//! the [`AckSender`] acknowledges, never this module (I3); memory is bounded by the largest transaction allowed (I14).
//!
//! Does not: stamp, log, decide when to acknowledge, reconnect by itself (its owner does, with
//! `backoff`, since a new connection may mean a new epoch), switch semi-sync on (`server`).

mod ack;
pub mod copy;
mod error;
mod options;
mod session;
pub mod stream;
#[cfg(test)]
mod tests;

pub use ack::AckSender;
pub use error::{DumpRefusal, Error};
pub use options::{StartAt, TailOptions};
pub use stream::{Tail, Tailed};
