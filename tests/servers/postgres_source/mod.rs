//! Clusters whose source is PostgreSQL. `tests/support/postgres_source.rs` starts them.

mod chaos;
mod commit;
mod failover;
mod header;
mod observe;
mod playground;
mod refusals;
mod retention;
mod socket;
mod wal_log;
