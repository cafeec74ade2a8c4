//! Plimsoll: a replication log shipper beside an unmodified MySQL or MariaDB source.
//!
//! This crate holds the command line and the playground, and re-exports the crates in `crates/` for them and
//! the tests. ARCHITECTURE.md has the data flow and the layering.

pub use plimsoll_agent as agent;
pub use plimsoll_coordinator as coordinator;
pub use plimsoll_mysql::{binlog, changes, protocol, server, tail};
pub use plimsoll_mysql_backend::{apply, doctor, feed, verify};
pub use plimsoll_node::{
    certificate, cluster, config, explain, freshness, http, metrics, renewal, token, wall_clock,
    wire,
};
pub use plimsoll_replication::{archive, log, quorum, report, ship, stamp, timestamp};
pub use plimsoll_router as router;

mod backup;
mod client;
mod setup;
mod terminal;

pub mod playground;

pub mod cli;

#[cfg(test)]
mod simulation;

pub mod fuzzing;
