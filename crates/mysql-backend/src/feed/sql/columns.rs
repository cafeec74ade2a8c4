//! Columns that need special SQL. Table maps do not identify them, so they come from a server's catalog.

use std::collections::HashMap;
use std::fmt::Write;

use plimsoll_mysql::changes::{Detail, Table};
use plimsoll_mysql::server::quote;

use super::Inexpressible;

/// Why a column needs special SQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Special {
    /// The server computes it, and takes no value.
    Generated,
    /// MariaDB's UUID: BINARY(16) in the binlog, in an order of its own.
    Uuid,
    /// MariaDB's INET4 and INET6: BINARY(4) and BINARY(16).
    Address,
}

/// Special columns of `information_schema.COLUMNS`, and their kind; `WHERE` is open for more.
pub const LIST: &str = "SELECT COLUMN_NAME,IF(COALESCE(GENERATION_EXPRESSION,'')<>'','generated',\
    COLUMN_TYPE) AS KIND FROM information_schema.COLUMNS WHERE (COALESCE(GENERATION_EXPRESSION,'')<>'' \
    OR DATA_TYPE IN ('uuid','inet4','inet6'))";

impl Special {
    fn of(kind: &str) -> Option<Special> {
        Some(match kind {
            "generated" => Special::Generated,
            "uuid" => Special::Uuid,
            "inet4" | "inet6" => Special::Address,
            _ => return None,
        })
    }

    fn kinds(self) -> &'static str {
        match self {
            Special::Generated => "'generated'",
            Special::Uuid => "'uuid'",
            Special::Address => "'inet4','inet6'",
        }
    }
}

/// The special columns among those of the table, from rows of [`LIST`].
pub fn special(
    table: &Table,
    listed: Vec<(String, String)>,
) -> Result<HashMap<String, Special>, Inexpressible> {
    if table.detail != Detail::Full {
        let what = "a change without column names (binlog_row_metadata is not FULL)";
        return Err(Inexpressible(format!("{}: {what}", table.display())));
    }
    let mut found = HashMap::new();
    for (column, kind) in listed {
        let special = Special::of(&kind);
        let special = special.ok_or_else(|| {
            Inexpressible(format!("column {column} of {}, of type {kind},", table.display()))
        })?;
        found.insert(column, special);
    }
    Ok(found)
}

/// A statement that fails at a server where the table has other special columns.
pub fn check(table: &Table, special: &HashMap<String, Special>) -> String {
    let mut columns: Vec<_> = special.iter().collect();
    columns.sort_by_key(|(name, _)| *name);
    let mut same = String::from("0");
    for (name, special) in columns {
        // Writing to a String cannot fail.
        let _ = write!(same, " OR COLUMN_NAME={} AND KIND IN ({})", quote(name), special.kinds());
    }
    let (schema, name, count) = (quote(&table.database), quote(&table.name), special.len());
    // The value is negative, and so out of range, if a special column is missing or unexpected.
    format!(
        "SET @plimsoll_other_columns=CAST(0 AS UNSIGNED)-CAST((SELECT \
         {count}+COUNT(*)-2*COALESCE(SUM({same}),0) FROM \
         ({LIST} AND TABLE_SCHEMA={schema} AND TABLE_NAME={name}) special) AS UNSIGNED);\n"
    )
}
