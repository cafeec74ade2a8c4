//! What a MySQL or MariaDB replica does with the log.

pub mod appliers;
pub mod backlog;
pub mod compaction;
pub mod joined;
pub mod large;
pub mod parallel_apply;
pub mod path;
pub mod replica_binlog;
pub mod skip;
pub mod statement_format;
