//! The replicated log: timestamps, stamping, shipping, quorum commit, the archive, and the link to the coordinator.
//!
//! Modules are in the order in which a transaction passes them. None connects to a database server.
//! Programs should depend on the `plimsoll` crate, which re-exports the public API.

pub mod timestamp;
pub mod stamp;
pub mod log;
pub mod ship;
pub mod quorum;
pub mod ack;
pub mod archive;
pub mod performance;
pub mod report;
