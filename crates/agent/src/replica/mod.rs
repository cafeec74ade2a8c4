//! What the replica role has on every engine: the log's progress, pauses, and requests to seed the server.

pub(crate) mod pause;
pub(crate) mod readiness;
pub(crate) mod relay;
pub(crate) mod repair_limit;
pub(crate) mod seed_request;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_node::wire::Identity;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::{Handle, View};
use tokio::sync::watch;

use self::pause::Hold;
use self::seed_request::Requests;
use crate::state::{AppliedWatch, Measured, Shared};

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct ReplicaParts {
    pub config: Arc<AgentConfig>,
    pub log: LogHandle,
    pub link: Handle,
    pub view: watch::Receiver<Option<View>>,
    pub shared: Shared,
    pub applied: AppliedWatch,
    pub hold: Hold,
    pub measured: Measured,
    pub identity: Identity,
    pub seed_requests: Requests,
}
