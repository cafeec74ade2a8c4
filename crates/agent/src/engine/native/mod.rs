//! `plimsoll detach` and `plimsoll attach`: servers go over to native replication, and come back from it.
//!
//! The subcommand handles one server after another, while writes continue. A detached replica replicates natively
//! from exactly its applier's position, and attach does the reverse.
//!
//! Meanwhile the source is shipped, but its COMMITs wait for no ACK (`Attachment::Migrating`). So they need no quorum
//! of appliers and wait for no backlog, and every server that leaves has all that was acknowledged before.
//!
//! Invariant: a server's rows have one writer. An applier that sees native replication at the server does not start
//! (`apply/session.rs`), so that alone decides which of them feeds a replica, even after a crash. The source's
//! attachment state is in a file beside the log, because a restarted agent could not read it from the server.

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
    pub restart_applier: Arc<Notify>,
    pub attachment: AttachmentState,
    pub link: Handle,
}
