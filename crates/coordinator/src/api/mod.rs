//! The coordinator's two ports: one for agents and routers, and HTTP.

pub(crate) mod agents;
pub(crate) mod http;
mod routers;
pub(crate) mod standby;

use std::time::Duration;

/// An agent or router that sends nothing for this long is disconnected.
const SILENCE: Duration = Duration::from_secs(5);
/// How often an unchanged view is pushed, as a heartbeat.
const VIEW_EVERY: Duration = Duration::from_secs(1);

fn over() -> String {
    "this coordinator is no longer the leader".to_owned()
}
