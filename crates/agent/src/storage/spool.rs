//! What the reader of a [`Spool`](plimsoll_node::config::Spool) needs of the log.

use plimsoll_node::config::AgentConfig;
use plimsoll_replication::report::View;
use wal::Lsn;

use crate::state::Shared;

/// Whether a position is stored. That of a SQL feed without a consumer is known only to its target.
pub(super) fn has_reader(config: &AgentConfig, view: Option<&View>) -> bool {
    config.log_reader.is_some() || view.is_some_and(|view| !view.consumers.is_empty())
}

/// The record at the reader's stored position. `None` if that is not known.
pub(crate) fn position(config: &AgentConfig, shared: &Shared, view: Option<&View>) -> Option<Lsn> {
    match config.log_reader {
        Some(_) => *shared.applier_needs.borrow(),
        None => view?.consumers.iter().map(|consumer| consumer.acknowledged).min()?,
    }
}
