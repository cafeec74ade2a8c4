//! The subcommands that protect, release, restart or replace the source.

pub(crate) mod durability;
pub(crate) mod promote;
pub(crate) mod protect;
pub(crate) mod release;
pub(crate) mod restart;
pub(crate) mod switchover;
