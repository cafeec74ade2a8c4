//! Moves MySQL and MariaDB servers to and from native replication.

pub(crate) mod account_check;
pub(crate) mod attach;
pub(crate) mod replica;
pub(crate) mod source;
