//! The subcommands that show or check the cluster, its servers and its log.

pub(crate) mod config;
pub(crate) mod verify;
pub(crate) mod tail;
pub(crate) mod status;
pub(crate) mod seed_progress;
pub(crate) mod log;
pub(crate) mod events;
pub(crate) mod doctor;
