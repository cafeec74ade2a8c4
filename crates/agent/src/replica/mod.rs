//! The replica role: applies the committed log to the local server, and checks that it could be promoted.

mod blocked;
pub(crate) mod pause;
mod promotion_check;
pub(crate) mod relay;
pub(crate) mod role;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_node::freshness::Freshness;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::{Handle, View};
use tokio::sync::{Notify, watch};

use self::pause::Hold;
use crate::eligibility::handle::Eligibility;
use crate::rejoin::RejoinParts;
use crate::seed::SeedParts;
use crate::state::{AppliedWatch, Custody, Measured, Shared};

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct ReplicaParts {
    pub config: Arc<AgentConfig>,
    pub log: LogHandle,
    pub link: Handle,
    pub view: watch::Receiver<Option<View>>,
    pub shared: Shared,
    pub applied: AppliedWatch,
    pub adopted: Arc<Notify>,
    pub custody: Custody,
    pub hold: Hold,
    pub eligibility: Eligibility,
    pub freshness: Freshness,
    pub measured: Measured,
    pub rejoin: RejoinParts,
    pub seed: SeedParts,
}
