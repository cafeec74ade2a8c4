//! `plimsoll detach` and `plimsoll attach`: servers go over to native replication, and come back from it.
//!
//! In: what the verb asks, one server after another. Out: a replica that replicates natively from exactly where its
//! applier stood, and the reverse; a source whose COMMITs wait for nobody. Writes go on.
//!
//! While replicas go or come, the source is shipped and its COMMITs wait for nobody (`Attachment::Migrating`): no quorum of
//! appliers is missed, no backlog is waited for, and whatever was acknowledged before is in every server that goes.
//!
//! Invariants: a server has one master of its rows. Whoever applies sees native replication at the server, and
//! keeps off (`apply/session.rs`): so that alone says whose a replica is, also after a crash at any point. How the
//! source is held stands in a file beside the log: nothing at the server would tell a restarted agent.

pub(crate) mod request;
pub(crate) mod source;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::{Handle, View};
use tokio::sync::{Notify, watch};

use crate::state::{AppliedWatch, AttachmentState, Shared};

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct NativeParts {
    pub config: Arc<AgentConfig>,
    pub log: LogHandle,
    pub view: watch::Receiver<Option<View>>,
    pub shared: Shared,
    pub applied: AppliedWatch,
    pub adopted: Arc<Notify>,
    pub attachment: AttachmentState,
    pub link: Handle,
}
