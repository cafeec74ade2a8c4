//! Warnings that do not end the feed. They are sent in the `warnings` field of the next line.

use plimsoll_node::explain::Code;
use serde::Serialize;

use crate::apply::sql::effect::TableName;

/// An entry of `warnings`; `schemas/change.schema.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Warning {
    code: Code,
    message: String,
    tables: Vec<NamedTable>,
}

/// A table in a line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct NamedTable {
    database: String,
    name: String,
}

impl From<TableName> for NamedTable {
    fn from((database, name): TableName) -> NamedTable {
        NamedTable { database, name }
    }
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

/// Appends a JSON object as a line, and moves `warnings` into it.
pub(super) fn write_line(line: &str, warnings: &mut Vec<Warning>, out: &mut Vec<u8>) {
    match line.strip_suffix('}').filter(|_| !warnings.is_empty()) {
        Some(open) => {
            let warnings = serde_json::json!(std::mem::take(warnings));
            out.extend_from_slice(format!("{open},\"warnings\":{warnings}}}").as_bytes());
        }
        None => out.extend_from_slice(line.as_bytes()),
    }
    out.push(b'\n');
}
