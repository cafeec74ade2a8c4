//! Fills this member's server from a snapshot of another member's (I21).
//!
//! Nothing happens without a `request`. `supervise` repeats attempts while one is pending, each `attempt` prepares the
//! server for the `transfer` of the rows, and `progress` reports how far it is.

mod attempt;
pub(crate) mod before_repair;
mod progress;
pub(crate) mod supervise;
mod transfer;

use std::sync::Arc;

use plimsoll_mysql_backend::snapshot::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::explain::Coded;
use plimsoll_node::freshness::Freshness;
use plimsoll_node::wire::Identity;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::View;
use tokio::sync::watch;

use super::eligibility::handle::Eligibility;
use super::rejoin::RejoinParts;
use crate::replica::seed_request::Requests;
use crate::state::{AppliedWatch, Shared};

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct SeedParts {
    pub config: Arc<AgentConfig>,
    pub identity: Identity,
    pub log: LogHandle,
    pub view: watch::Receiver<Option<View>>,
    pub shared: Shared,
    pub applied: AppliedWatch,
    pub eligibility: Eligibility,
    pub freshness: Freshness,
    pub requests: Requests,
    pub before_repair: before_repair::Slot,
    pub rejoin: RejoinParts,
}

fn coded(error: Error) -> Coded {
    Coded::new(error.code(), causes(&error))
}
