//! The source role: binlog in, log and ACKs out.
//!
//! `role` starts one epoch after another, `epoch` stamps and ships transactions, and `acknowledge` sends
//! the ACK once a quorum has them. A promoted replica first applies its backlog (`drain`).
//! `enable_writes` makes the server writable, and `switchover` hands it to a successor.

pub(crate) mod acknowledge;
mod catch_up;
pub(crate) mod drain;
pub(crate) mod enable_writes;
pub(crate) mod epoch;
mod own_rows;
mod retry;
pub(crate) mod role;
mod save_baseline;
pub(crate) mod shutdown;
mod switchover;
mod switchover_target;
mod visibility;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_node::freshness::Freshness;
use plimsoll_node::wire::Identity;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::{Handle, View};
use tokio::sync::{Mutex, watch};

use crate::coordinator::timestamp_roster::Timekeeping;
use crate::eligibility::handle::Eligibility;
use crate::mysql::semi_sync::SemiSyncParts;
use crate::rejoin::RejoinParts;
use crate::state::{AppliedWatch, CatchUp, Custody, Shared};
use crate::storage::archived::Archived;

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct SourceParts {
    pub config: Arc<AgentConfig>,
    pub identity: Identity,
    pub log: LogHandle,
    pub link: Handle,
    pub view: watch::Receiver<Option<View>>,
    pub shared: Shared,
    pub applied: AppliedWatch,
    pub catch_up: CatchUp,
    pub archived: Option<Archived>,
    pub custody: Custody,
    pub acks: Arc<Mutex<()>>,
    pub freshness: Freshness,
    pub timekeeping: Timekeeping,
    pub eligibility: Eligibility,
    pub semi_sync: SemiSyncParts,
    pub rejoin: RejoinParts,
}
