//! Reads and controls the local MySQL or MariaDB server for the roles.
//!
//! `capture` reads the binlog, `semi_sync` makes COMMITs wait for the quorum, and `health` detects
//! failures. Another kind of database server would get a folder beside this one.

pub(crate) mod applier;
pub(crate) mod capture;
pub(crate) mod event_scheduler;
pub(crate) mod health;
pub(crate) mod locks;
pub(crate) mod semi_sync;
pub(crate) mod session;
