//! Serves the member port: other agents, routers and timestamp clients.

pub(crate) mod confirm;
pub(crate) mod listener;
pub(crate) mod routers;
