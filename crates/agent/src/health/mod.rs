//! Failure detection for any engine. The results go to the coordinator, which decides on a failover.
//!
//! `commits`, `load` and `verdict` measure whether clients can commit at the source, and `gone` notices at once when its server
//! is down. `doubted` looks at a source whose agent is silent, from another member.
//! `rehearsal` finds beforehand what would stop a failover.

pub(crate) mod commits;
pub(crate) mod disk_space;
pub(crate) mod flush;
pub(crate) mod doubted;
pub(crate) mod gone;
pub(crate) mod load;
pub(crate) mod rehearsal;
pub(crate) mod verdict;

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
