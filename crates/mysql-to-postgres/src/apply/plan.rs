//! What the applier derives from the catalog for one table map.

use std::sync::Arc;

use plimsoll_mysql::changes;

use super::binding::Binding;
use super::foreign_keys::Link;
use super::statements::Statements;
use crate::schema::{Misleading, TableName};

/// How to apply the rows of one table map.
#[derive(Debug)]
pub(super) struct Plan {
    pub logged: Arc<changes::Table>,
    pub name: TableName,
    /// `None` if its rows are ignored.
    pub binding: Option<Binding>,
    /// `None` if it is not replicated.
    pub statements: Option<Arc<Statements>>,
    pub links: Vec<Arc<Link>>,
    /// The links on text that a change of it can reach.
    pub collated: Vec<Arc<Link>>,
    /// Its cascades can come back to it, so each must run before its next row is read.
    pub is_cyclic: bool,
    /// Of a system-versioned table: the end of the period. A DELETE changes only that, and a logged delete removes history.
    pub row_end: Option<usize>,
    pub misleading: Option<Misleading>,
}
