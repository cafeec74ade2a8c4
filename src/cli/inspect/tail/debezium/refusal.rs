//! What Debezium's messages cannot express, and how to continue after it.

use std::collections::BTreeSet;
use std::fmt;

use serde::Deserialize;

use super::super::head::Head;
use crate::explain::{Code, Coded};

/// A table in a line.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Name {
    pub database: String,
    pub name: String,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.database, self.name)
    }
}

/// The fields of a line that is no row.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Line {
    table: Option<Name>,
    after: Option<serde_json::Value>,
    foreign_keys: Vec<ForeignKey>,
    unlogged: Vec<Name>,
}

#[derive(Deserialize)]
struct ForeignKey {
    table: Name,
}

#[derive(Default)]
pub(super) struct Refusals {
    /// The tables that a resumable snapshot has begun.
    begun: BTreeSet<Name>,
}

impl Refusals {
    /// Fails if a consumer's copy would no longer equal the source after this line.
    pub fn check(&mut self, head: &Head<'_>, line: &[u8]) -> Result<(), Coded> {
        let refused = match head.op {
            Some(op @ ("cascade" | "ddl" | "statement" | "snapshot_table")) => {
                self.reason(op, head, serde_json::from_slice(line).map_err(|_| malformed())?)
            }
            Some("snapshot_end") => {
                self.begun.clear();
                None
            }
            _ => None,
        };
        let warned = || {
            let mut all = head.warnings.iter();
            let warning =
                all.find(|warning| warning.code.parse::<Code>() == Ok(Code::FEED_UNLOGGED))?;
            Some(format!(
                "{}. Debezium's format cannot tell that to consumers. Leave such tables out of --tables, and \
                 pass --change-filters",
                warning.message
            ))
        };
        refused.or_else(warned).map_or(Ok(()), |text| Err(Coded::new(Code::DEBEZIUM_ROWS, text)))
    }

    fn reason(&mut self, op: &str, head: &Head<'_>, line: Line) -> Option<String> {
        let (lsn, token) = (head.lsn.unwrap_or_default(), head.token.unwrap_or_default());
        Some(match op {
            "cascade" => {
                let further = line.foreign_keys.into_iter().map(|key| key.table);
                format!(
                    "at LSN {lsn}, a foreign key cascades to rows of {0} that the server does not log, so they \
                     have no messages. Leave {0} out of --tables and pass --change-filters, or use --format json",
                    list(line.table.into_iter().chain(further))
                )
            }
            "ddl" if line.unlogged.is_empty() => return None,
            "ddl" => format!(
                "the DDL at LSN {lsn} changes the rows or keys of {0} without row events, so there are no \
                 messages. Delete those tables' rows at the consumers, and continue once, without --snapshot, with \
                 --from {token} --snapshot-tables '{0}' --allow-missing",
                list(line.unlogged)
            ),
            "statement" => format!(
                "the statement-format change at LSN {lsn} has no rows, and so no messages. Delete the rows of its \
                 tables at the consumers, and continue once with --from {token} and those tables in --snapshot-tables"
            ),
            _ => format!(
                "the snapshot of {} was interrupted, and no message can withdraw rows that were deleted meanwhile. \
                 Delete its rows{} at the consumers, and run the command again",
                line.table.filter(|table| !self.begun.insert(table.clone()))?,
                line.after.map(|key| format!(" after the key {key}")).unwrap_or_default()
            ),
        })
    }
}

/// As `--tables` takes them.
fn list(tables: impl IntoIterator<Item = Name>) -> String {
    let tables: BTreeSet<Name> = tables.into_iter().collect();
    tables.iter().map(Name::to_string).collect::<Vec<_>>().join(",")
}

fn read_again(table: &Name) -> String {
    format!(
        "delete the table's rows at the consumers, and continue once with --snapshot-tables {table}"
    )
}

fn exclude(table: &Name, column: &str) -> String {
    format!("pass --exclude-columns {table}.{column} --change-filters")
}

/// `what` is the table's definition, or a part of it.
pub(super) fn unknown(table: &Name, what: &str) -> Coded {
    let text =
        format!("{what} of {table} at this position is not known. To go on, {}", read_again(table));
    Coded::new(Code::DEBEZIUM_VALUE, text)
}

pub(super) fn excluded_key(table: &Name, column: &str) -> Coded {
    let text = format!(
        "column {column} of {table} is excluded, but is part of its messages' key. Take it out of \
         --exclude-columns, or the table out of --tables, and pass --change-filters"
    );
    Coded::new(Code::DEBEZIUM_VALUE, text)
}

pub(super) fn partial(table: &Name, column: &str) -> Coded {
    let text = format!(
        "the binlog lacks column {column} in a row of {table}. If it is a generated column, {}. Otherwise set \
         binlog_row_image=FULL at the source, {}",
        exclude(table, column),
        read_again(table)
    );
    Coded::new(Code::DEBEZIUM_VALUE, text)
}

/// `fault` says what the value is.
pub(super) fn unfit(table: &Name, column: &str, fault: &str) -> Coded {
    let text = format!(
        "column {column} of {table} has {fault}, which Debezium's format cannot hold. To leave the column out, {}. \
         Or correct such values at the source, {}",
        exclude(table, column),
        read_again(table)
    );
    Coded::new(Code::DEBEZIUM_VALUE, text)
}

pub(super) fn malformed() -> Coded {
    Coded::new(Code::DEFECT, "a line of the feed does not have the expected form")
}
