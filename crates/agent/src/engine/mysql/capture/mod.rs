//! Reads the source's binlog as a replica does, from exactly where the log ends (I17).

pub(crate) mod attach;
pub(crate) mod gtid_baseline;
mod purge;
pub(crate) mod reader;
pub(crate) mod resume;
