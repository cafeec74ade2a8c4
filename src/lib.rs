//! Plimsoll: a replication log shipper beside an unmodified MySQL or MariaDB source.
//!
//! This crate holds the command line and the playground, and re-exports the public API of the crates in
//! `crates/`. ARCHITECTURE.md has the data flow, the invariants and the layering.

pub use plimsoll_node::{
    backoff, certificate, cluster, explain, freshness, http, lag, metrics, renewal, token,
    wall_clock, wire,
};

pub use plimsoll_replication::{ack, archive, log, performance, quorum, ship, stamp, timestamp};

/// An agent's link to the coordinator: reports out, epochs and views in.
pub mod report {
    pub use plimsoll_mysql::reach::{REACH_WITHIN, reachable};
    pub use plimsoll_replication::report::compat::Report;
    pub use plimsoll_replication::report::*;
}

pub use plimsoll_mysql::{binlog, changes, protocol};
pub use plimsoll_mysql_backend::{feed, verify};

mod compat;
pub use compat::{agent, apply, config, coordinator, doctor, router, server, tail};

mod backup;
mod client;
mod setup;
mod terminal;

pub mod playground;

pub mod cli;

#[cfg(test)]
mod simulation;

#[doc(hidden)]
pub mod fuzzing;
