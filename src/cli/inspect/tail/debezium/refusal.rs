//! The values that Debezium's messages cannot hold, and how to continue after them.

use plimsoll_mysql_backend::schema::TableName as Name;
use plimsoll_mysql_to_postgres::advice::shell_word;

use super::super::stale::{argument, entry};
use crate::explain::{Code, Coded};

fn read_again(table: &Name) -> String {
    format!(
        "delete the table's rows at the consumers, and continue once with --snapshot-tables {}",
        argument([table])
    )
}

fn exclude(table: &Name, column: &str) -> String {
    let column = shell_word(&format!("{}.{}", entry(table), column.replace(['.', ','], "*")));
    format!("pass --exclude-columns {column} --change-filters")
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
