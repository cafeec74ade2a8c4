//! The agent's side of `plimsoll verify`: snapshots of the source and the replicas at the same LSN.

pub(crate) mod lease;
pub(crate) mod snapshot;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_replication::log::LogHandle;
use tokio::sync::Mutex;

use self::lease::Verifications;
use super::eligibility::handle::Eligibility;
use crate::replica::pause::Hold;
use crate::state::{AppliedWatch, CatchUp, Shared};

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct VerifyParts {
    pub config: Arc<AgentConfig>,
    pub log: LogHandle,
    pub shared: Shared,
    pub applied: AppliedWatch,
    pub catch_up: CatchUp,
    pub acks: Arc<Mutex<()>>,
    pub hold: Hold,
    pub verifications: Verifications,
    pub eligibility: Eligibility,
    pub busy_tables: super::busy_tables::BusyTables,
}
