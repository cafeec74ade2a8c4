//! The subcommands that change members, quorum policy, timestamp servers and log format.

pub(crate) mod member;
pub(crate) mod upgrade;
mod timestamp_rate;
pub(crate) mod timestamp;
pub(crate) mod quorum;
