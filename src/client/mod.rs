//! Finds the coordinator and the agents, and calls their HTTP APIs.

pub(crate) mod agents;
pub(crate) mod api;
pub(crate) mod clusters;
pub(crate) mod discovery;
pub(crate) mod quorum_change;
pub(crate) mod takeover;
