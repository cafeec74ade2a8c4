//! A PostgreSQL hot standby as a replica.
//!
//! `feed` serves the committed log, and `standby` watches the server, after `rejoin` or `seed` if necessary. Both wait
//! for `copied` WAL, and `copy_config` adapts a seeded server's configuration. `takeover` ends a standby's native
//! replication, and `backlog` archives a former primary's last WAL. `missing_wal` restores files from the log or the archive.
//! `slots` copies the source's logical slots.

mod backlog;
mod copied;
mod copy_config;
pub(crate) mod feed;
mod missing_wal;
pub(crate) mod readiness;
mod rejoin;
mod repair;
pub(crate) mod seed;
pub(crate) mod slots;
pub(crate) mod standby;
pub(crate) mod takeover;
