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
    /// It is about a cascade that no line describes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    cascade: bool,
    /// The last field: `tail` knows a line with warnings by its end.
    tables: Vec<NamedTable>,
}

impl Warning {
    pub(super) fn new(
        code: Code,
        message: String,
        tables: impl IntoIterator<Item = TableName>,
    ) -> Warning {
        let tables = tables.into_iter().map(NamedTable::from).collect();
        Warning { code, message, cascade: false, tables }
    }

    pub(super) fn of_cascade(
        message: String,
        tables: impl IntoIterator<Item = TableName>,
    ) -> Warning {
        Warning { cascade: true, ..Warning::new(Code::FEED_UNLOGGED, message, tables) }
    }
}
