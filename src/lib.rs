//! Plimsoll: a replication log shipper beside an unmodified MySQL or MariaDB master.
//!
//! The folders in the order of a transaction's way. ARCHITECTURE.md has the picture, the invariants
//! I1-I20 and the layering: a part imports only what stands above it here.

pub mod backoff;
mod blocking;
pub mod certificate;
mod chain_only;
pub mod cluster;
pub mod explain;
pub mod config;
pub mod lag;
pub mod metrics;
pub mod token;
pub mod wall_clock;

pub mod binlog;
pub mod protocol;
pub mod server;
pub mod doctor;
pub mod wire;
pub mod http;
pub mod renewal;

pub mod tail;
pub mod timestamp;
pub mod quorum;
pub mod ack;
pub mod stamp;
pub mod log;
pub mod archive;
pub mod ship;
pub mod freshness;
pub mod apply;
pub mod performance;
pub mod report;
mod hook;
pub mod verify;
pub mod changes;
pub mod feed;

pub mod agent;
pub mod coordinator;
pub mod router;
pub mod playground;

pub mod cli;

#[cfg(test)]
mod simulation;

#[doc(hidden)]
pub mod fuzzing;
