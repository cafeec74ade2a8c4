//! The subcommands that show or check the cluster, its servers and its log.

pub(crate) mod config;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod log;
pub(crate) mod seed_progress;
pub(crate) mod status;
pub(crate) mod tail;
pub(crate) mod verify;
pub(super) mod reader;
