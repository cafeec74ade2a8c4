//! SQL for a table's values and for ranges of its key, by which snapshots and `verify` read rows. Pure.

pub mod column;
pub mod key;
