//! The subcommands that keep running: `up`, `agent`, `coordinator` and `router`.

pub(crate) mod agent;
pub(crate) mod coordinator;
pub(crate) mod log_filter;
pub(crate) mod role;
pub(crate) mod up;
