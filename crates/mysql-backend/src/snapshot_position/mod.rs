//! Opens a snapshot at the source, and finds the last record of the log that it shows.
//!
//! MariaDB reports a snapshot's binlog position ([`begin_at_mariadb`]), apart from running XA COMMITs (`xa_commit`).
//! MySQL does not. There an attempt is made [`by_gtids`], [`by_rows`] or, as the last resort, [`by_lock`]. `in_log` maps
//! the result to a record. The agent chooses the method, and repeats until an attempt succeeds.

mod begin;
pub mod by_gtids;
pub mod by_lock;
pub mod by_rows;
mod in_log;
pub mod xa_commit;

pub use begin::{begin, begin_at_mariadb};
pub use in_log::{SnapshotPosition, UpTo, find, find_gtids, read_log, same_data};
