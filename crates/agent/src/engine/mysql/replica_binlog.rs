//! Whether a replica writes what it applies to its own binlog.

use plimsoll_node::config::AgentServer;

use crate::state::Shared;

/// A former source does so for the readers that it had, whatever is configured: a CDC tool cannot be made to stop at a
/// gap, and would pass it when the server is promoted again. The answer changes only at the source and at
/// its rejoin, so never under a running applier.
pub(crate) fn logs_applied(shared: &Shared, server: &AgentServer) -> bool {
    server.replica_binlog || shared.watch().borrow().had_readers
}
