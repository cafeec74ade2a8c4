//! The subcommands that repair, rebuild or restore a server.

pub(crate) mod accept;
pub(crate) mod rewind;
pub(crate) mod restore;
pub(crate) mod replica;
pub(crate) mod rejoin;
pub(crate) mod rebuild;
mod backup_position;
pub(crate) mod adopt;
