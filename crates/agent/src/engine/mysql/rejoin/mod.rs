//! Makes a former source a replica again (I8, I20).
//!
//! `fence` disconnects its clients, or after a switchover the `privileged` ones, and `demote` compares its binlog with the log. `undo` removes extra
//! transactions if the `evidence` shows that no client received OK for them; otherwise the rejoin fails with
//! `FORMER_AHEAD`, and they wait in `held_tail`. Then an operator decides, or an automatic repair keeps them in
//! `saved_tail` and approves the undo or requests a seed.
//! `discarded` remembers their GTIDs, and which of the `binlog_readers` may hold them.

pub(crate) mod after_power_loss;
pub(crate) mod binlog_backup;
pub(crate) mod binlog_readers;
pub(crate) mod commit_watch;
mod dead_mans_switch;
pub(crate) mod demote;
pub(crate) mod discarded;
pub mod evidence;
pub(crate) mod fence;
pub mod held_tail;
pub(crate) mod privileged;
pub mod replay;
pub(crate) mod saved_tail;
pub(crate) mod source_marker;
mod tail_export;
mod undo;

use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock, Weak};

use plimsoll_binlog_server::BinlogServer;
use plimsoll_mysql_backend::power_loss::PowerWatch;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::wire::Identity;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::View;
use tokio::sync::watch;

use self::discarded::Discarded;
use self::held_tail::Slot;
use super::monitor::Monitor;
use crate::state::Shared;

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct RejoinParts {
    pub config: Arc<AgentConfig>,
    pub log: LogHandle,
    pub view: watch::Receiver<Option<View>>,
    pub shared: Shared,
    pub monitor: Monitor,
    pub power: PowerWatch,
    pub held_tail: Slot,
    pub identity: Identity,
    /// The other clients that read the server's binlog now.
    pub readers: watch::Sender<std::collections::BTreeSet<String>>,
    pub discarded: Discarded,
    /// The id of the session that has made the server read-only for a switchover, or 0.
    pub closed_by: Arc<AtomicU32>,
    /// Set once the binlog port is open.
    pub binlog_server: Arc<OnceLock<Weak<BinlogServer>>>,
}
