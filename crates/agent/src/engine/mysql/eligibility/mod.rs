//! Decides whether this member's server may be promoted and may serve reads.
//!
//! The replica's own agent decides and stores the findings, so they need neither the source nor the
//! coordinator. `findings` is the decision and `checker` the task that feeds it: `errant` looks for local
//! writes, and `inventory` lists schemas, tables and accounts. The source lists its own in `publish`, and
//! `ddl` tells a missing object from one whose DDL is still being replicated. `time_zones` compares and
//! copies the time zone tables.

pub(crate) mod checker;
mod ddl;
mod errant;
mod fetch;
pub(crate) mod findings;
pub(crate) mod handle;
pub(crate) mod inventory;
pub(crate) mod publish;
pub(crate) mod time_zones;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_node::wire::Identity;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::{Handle, View};
use tokio::sync::watch;

use self::handle::Eligibility;
use super::monitor::Monitor;
use crate::state::{AppliedWatch, Shared};

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct EligibilityParts {
    pub config: Arc<AgentConfig>,
    pub identity: Identity,
    pub link: Handle,
    pub log: LogHandle,
    pub view: watch::Receiver<Option<View>>,
    pub shared: Shared,
    pub monitor: Monitor,
    pub applied: AppliedWatch,
    pub eligibility: Eligibility,
}
