//! The HTTP handlers of a cluster whose source is MySQL or MariaDB.

pub(crate) mod adopt;
pub(crate) mod applier;
pub(crate) mod binlog_retention;
pub(crate) mod eligibility;
pub(crate) mod feed;
pub(crate) mod gtid_mode;
pub(crate) mod rejoin;
pub(crate) mod resync;
pub(crate) mod rewind;
pub(crate) mod verify;
