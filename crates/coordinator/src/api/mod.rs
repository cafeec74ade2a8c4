//! The coordinator's two ports: one for agents and routers, and HTTP.

pub(crate) mod agents;
pub(crate) mod http;
