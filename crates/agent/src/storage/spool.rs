//! What the reader of a [`Spool`] needs of the log.

use plimsoll_node::config::Spool;
use plimsoll_replication::report::View;
use wal::Lsn;

/// Whether a position is stored. That of a SQL feed without a consumer is known only to its target.
pub(super) fn has_reader(spool: &Spool, view: Option<&View>) -> bool {
    spool.applier_needs.is_some() || view.is_some_and(|view| !view.consumers.is_empty())
}

/// The record at the reader's stored position. `None` if that is not known.
pub(crate) fn position(spool: &Spool, view: Option<&View>) -> Option<Lsn> {
    match &spool.applier_needs {
        Some(needs) => *needs.borrow(),
        None => view?.consumers.iter().map(|consumer| consumer.acknowledged).min()?,
    }
}
