//! The agent's HTTP API. `server` lists the routes; the other files hold their handlers.

pub(crate) mod eligibility;
pub(crate) mod feed;
pub(crate) mod feed_catalog;
pub(crate) mod metrics;
pub(crate) mod server;
pub(crate) mod throttle;
pub(crate) mod verify;
