//! Checks of a server: is it down, stuck, shutting down, filtered, or committing without its agent?
//!
//! The results go to the coordinator, which decides on a failover.

pub(crate) mod filters;
pub(crate) mod port_check;
pub(crate) mod quiesced;
pub(crate) mod source_probe;
pub(crate) mod stuck;
pub(crate) mod version;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_replication::report::{Handle, View};
use tokio::sync::watch;

use crate::state::Shared;

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct HealthParts {
    pub config: Arc<AgentConfig>,
    pub link: Handle,
    pub view: watch::Receiver<Option<View>>,
    pub shared: Shared,
}
