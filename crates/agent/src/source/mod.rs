//! The source role: the server's changes in, log and acknowledgements out.
//!
//! `role` starts one epoch after another. `epoch` stamps transactions (gives each record its LSN and timestamp) and
//! ships them, and `acknowledge` sends the ACK once a quorum has them. `switchover` hands the server over to a
//! successor. They know the server only through `interface`, which each engine implements, as does the simulation.

pub(crate) mod acknowledge;
pub(crate) mod catch_up;
mod commit_wait;
mod epoch;
pub(crate) mod interface;
pub(crate) mod progress;
mod retry;
pub(crate) mod role;
pub(crate) mod shutdown;
pub(crate) mod switchover;
mod switchover_target;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_node::freshness::Freshness;
use plimsoll_node::wire::Identity;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::{Handle, View};
use tokio::sync::{Mutex, watch};

use crate::coordinator::timestamp_roster::Timekeeping;
use crate::state::{AppliedWatch, AttachmentState, CatchUp, Shared};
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
    pub attachment: AttachmentState,
    pub acks: Arc<Mutex<()>>,
    pub freshness: Freshness,
    pub timekeeping: Timekeeping,
}
