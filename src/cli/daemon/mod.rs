//! The subcommands that keep running: `up`, `agent`, `coordinator` and `router`.

pub(crate) mod agent;
pub(crate) mod coordinator;
mod recovery_lock;
pub(crate) mod role;
pub(crate) mod up;
