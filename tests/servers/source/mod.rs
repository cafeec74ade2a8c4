//! The agent at a source: its connections, and reading the binlog.

pub mod capture;
pub mod connections;
pub mod gtid_mode;
pub mod port_probes;
pub mod purge;
pub mod resume;
pub mod socket;
pub mod tail;
