//! What is to be done for a record of the log. Pure.

use wal::{BinlogPosition, Gtid, TransactionClass};

use super::changes::Changes;
use super::schedule::{Item, Kind};
use crate::apply::{Format, RecordLocation};

/// What is to be done for a record.
#[derive(Debug, Clone)]
pub enum Work {
    /// Nothing at the server.
    Control,
    /// The server needs this format description from here on.
    Format(Format),
    /// Something at the server.
    Apply(Box<Apply>),
}

/// A transaction to apply.
#[derive(Debug, Clone)]
pub struct Apply {
    pub class: TransactionClass,
    pub changes: Changes,
    pub origin: Origin,
    /// For messages.
    pub place: RecordLocation,
}

/// The transaction's GTID and position at the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    pub gtid: Option<Gtid>,
    /// Its end.
    pub end: BinlogPosition,
}

impl Work {
    pub fn apply(&self) -> Option<&Apply> {
        match self {
            Work::Apply(apply) => Some(apply),
            Work::Control | Work::Format(_) => None,
        }
    }
}

impl Apply {
    /// Whether there is anything to execute now.
    pub(crate) fn executes(&self) -> bool {
        !matches!(self.class, TransactionClass::XaPrepare | TransactionClass::XaRollback)
            && (!self.changes.parts.is_empty() || self.changes.first_chunk.is_some())
    }
}

/// Whether it is a transaction that may share a batch, or a record that asks nothing of the server.
pub(crate) fn is_plain(item: &Item<Work>) -> bool {
    match &item.work {
        Work::Apply(apply) => item.kind == Kind::Share && apply.class == TransactionClass::Rows,
        Work::Control => item.kind == Kind::Control,
        Work::Format(_) => false,
    }
}
