//! The subcommands that move servers to and from native replication.

pub(crate) mod attach;
pub(crate) mod detach;
