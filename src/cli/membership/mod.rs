//! The subcommands that change members, quorum policy, timestamp servers and log format.

pub(crate) mod member;
pub(crate) mod move_coordinator;
pub(crate) mod quorum;
pub(crate) mod timestamp;
mod timestamp_rate;
pub(crate) mod upgrade;
