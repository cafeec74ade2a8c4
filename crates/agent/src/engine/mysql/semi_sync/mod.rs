//! Switches semi-sync on and off at the source, and checks that only our ACK releases a COMMIT (I3, I18).

pub(crate) mod guard;
mod protection;
pub(crate) mod rollover;
pub(crate) mod switch;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::Handle;

use super::monitor::Monitor;
use crate::state::{AttachmentState, CatchUp, Shared};

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct SemiSyncParts {
    pub config: Arc<AgentConfig>,
    pub log: LogHandle,
    pub link: Handle,
    pub shared: Shared,
    pub monitor: Monitor,
    pub catch_up: CatchUp,
    pub attachment: AttachmentState,
}
