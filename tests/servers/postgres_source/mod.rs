//! Clusters whose source is PostgreSQL. `tests/support/postgres_source.rs` starts them.

mod archive;
mod chaos;
mod commit;
mod crash;
mod defaults;
mod failover;
mod fencing;
mod header;
mod maintenance;
mod mistakes;
mod observe;
mod operators;
mod playground;
mod procedures;
mod recovery;
mod refusals;
mod repair;
mod restart;
mod retention;
mod setup;
mod slots;
mod socket;
pub(super) mod stock;
mod subscriber;
mod takeover;
mod wal_log;
