//! Maintains the log's files: retention, repair, replacement, recompression and the archive.
//!
//! No COMMIT waits for any of this.

mod archive_restore;
pub(crate) mod archive_upload;
pub(crate) mod archived;
pub(crate) mod commit_point;
pub(crate) mod held;
pub(crate) mod maintenance;
pub(crate) mod open;
pub(crate) mod recompression;
pub(crate) mod repair;
pub(crate) mod replacement;
pub(crate) mod retention;
pub(crate) mod spool;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_node::wire::Identity;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::{Handle, View};
use tokio::sync::{Notify, watch};

use self::archived::Archived;
use self::held::HeldNow;
use crate::state::{AppliedWatch, Shared};

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct StorageParts {
    pub config: Arc<AgentConfig>,
    pub identity: Identity,
    pub log: LogHandle,
    pub link: Handle,
    pub view: watch::Receiver<Option<View>>,
    pub shared: Shared,
    pub applied: AppliedWatch,
    pub archived: Option<Archived>,
    pub held: HeldNow,
    pub restart_applier: Arc<Notify>,
}
