//! What the agent and the coordinator tell each other, in every role.
//!
//! In: views of the cluster, cached on disk, and the list of timestamp servers. Out: this member's
//! registration, status, replication position and performance figures.

pub(crate) mod addresses;
mod controls_cache;
pub(crate) mod link;
pub(crate) mod performance;
pub(crate) mod position;
pub(crate) mod report;
pub(crate) mod timestamp_roster;
pub(crate) mod view_cache;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_node::renewal::ProcessCredentials;
use plimsoll_node::wire::Identity;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::{Handle, View};
use tokio::sync::watch;

use crate::replica::pause::Hold;
use crate::state::{AppliedWatch, Measured, Shared};

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct CoordinatorParts {
    pub config: Arc<AgentConfig>,
    pub identity: Identity,
    pub process_credentials: ProcessCredentials,
    pub log: LogHandle,
    pub link: Handle,
    pub view: watch::Receiver<Option<View>>,
    pub shared: Shared,
    pub applied: AppliedWatch,
    pub measured: Measured,
    pub hold: Hold,
}
