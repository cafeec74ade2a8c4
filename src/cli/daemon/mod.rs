//! The subcommands that keep running: `up`, `agent`, `coordinator` and `router`.

pub(crate) mod coordinator;
pub(crate) mod up;
pub(crate) mod role;
pub(crate) mod log_filter;
