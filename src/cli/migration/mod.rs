//! The subcommands that move servers to and from native replication, and data to PostgreSQL.

pub(crate) mod attach;
pub(crate) mod detach;
pub(crate) mod mirror;
mod standalone;
