//! Serves the member port: other agents, routers and timestamp clients.

mod inquiries;
pub(crate) mod interface;
pub(crate) mod listener;
pub(crate) mod read_index;
pub(crate) mod routers;
mod throttle;
mod visibility_requests;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_node::freshness::Freshness;
use plimsoll_node::wire::Identity;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::View;
use tokio::sync::watch;

use self::interface::LocalServer;
use crate::coordinator::timestamp_roster::Timekeeping;
use crate::state::{AppliedWatch, CatchUp, Shared};

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct PeerParts {
    pub config: Arc<AgentConfig>,
    pub identity: Identity,
    pub view: watch::Receiver<Option<View>>,
    pub log: LogHandle,
    pub shared: Shared,
    pub applied: AppliedWatch,
    pub catch_up: CatchUp,
    pub freshness: Freshness,
    pub timekeeping: Timekeeping,
    pub server: Arc<dyn LocalServer>,
}
