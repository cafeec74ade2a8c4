//! Warnings that do not end the feed. They are sent in the `warnings` field of the next line.

use plimsoll_mysql::changes::line::NamedTable;
use plimsoll_node::explain::Code;
use serde::Serialize;

use crate::catalog::TableName;

/// An entry of `warnings`; `schemas/change.schema.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Warning {
    code: Code,
    message: String,
    tables: Vec<NamedTable>,
}

impl Warning {
    pub(super) fn new(
        code: Code,
        message: String,
        tables: impl IntoIterator<Item = TableName>,
    ) -> Warning {
        Warning { code, message, tables: tables.into_iter().map(NamedTable::from).collect() }
    }
}
