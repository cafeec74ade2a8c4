//! Applies a `cascade` line to a copy of the tables, as `schemas/change.md` tells a reader to.

use std::collections::HashMap;

use serde_json::Value;

use super::selected::Row;
use crate::support::{Context, Result, ensure};

/// Rows by `database.table`.
pub type Tables = HashMap<String, Vec<Row>>;

/// `database.table`, of a line's `table`.
pub fn table_name(table: &Value) -> String {
    let part = |name: &str| table[name].as_str().unwrap_or_default();
    format!("{}.{}", part("database"), part("name"))
}

/// The parent's own line must have been applied.
pub fn apply(tables: &mut Tables, line: &Value) -> Result<()> {
    let (before, after) =
        (line["before"].as_object().context("no before")?, line["after"].as_object());
    let fits = match (line["action"].as_str(), after) {
        (Some("delete"), None) => true,
        (Some("update"), Some(after)) => after != before,
        (Some("set_null"), Some(after)) => after.values().all(Value::is_null),
        _ => false,
    };
    ensure!(fits && !before.is_empty(), "the action does not fit the images");
    ensure!(!before.values().any(Value::is_null), "NULL refers to no parent");
    let keys = line["foreign_keys"].as_array().map(Vec::as_slice).unwrap_or_default();
    change(tables, keys, line, before, after);
    Ok(())
}

/// Deletes the rows that match `before`, or gives them the values of `after`. `child` is the line, or one of its `keys`.
fn change(tables: &mut Tables, keys: &[Value], child: &Value, before: &Row, after: Option<&Row>) {
    let rows = tables.entry(table_name(&child["table"])).or_default();
    let matches = |row: &Row| {
        before.iter().all(|(column, wanted)| {
            let collation = child["collations"][column].as_str();
            row.get(column).is_some_and(|value| equal(value, wanted, collation))
        })
    };
    let (changed, kept): (Vec<Row>, Vec<Row>) = std::mem::take(rows).into_iter().partition(matches);
    let updated = |old: &Row| {
        let mut new = old.clone();
        new.extend(after?.clone());
        Some(new)
    };
    *rows = kept.into_iter().chain(changed.iter().filter_map(updated)).collect();
    for old in &changed {
        for key in keys.iter().filter(|key| key["parent"] == child["table"]) {
            follow(tables, keys, key, old, updated(old).as_ref());
        }
    }
}

/// Carries out `key` for the change of one parent row.
fn follow(tables: &mut Tables, keys: &[Value], key: &Value, old: &Row, new: Option<&Row>) {
    let names =
        |list: &'static str| key[list].as_array().into_iter().flatten().filter_map(Value::as_str);
    let in_child = |parent: &Row| -> Row {
        let value = |column: &str| parent.get(column).cloned().unwrap_or_default();
        names("columns").map(str::to_owned).zip(names("parent_columns").map(value)).collect()
    };
    let (before, after) = (in_child(old), new.map(in_child));
    if before.values().any(Value::is_null) || after.as_ref() == Some(&before) {
        return;
    }
    let action = if new.is_some() { &key["on_update"] } else { &key["on_delete"] };
    if action == "cascade" {
        change(tables, keys, key, &before, after.as_ref());
    } else if action == "set_null" {
        let nulls: Row = before.keys().map(|column| (column.clone(), Value::Null)).collect();
        change(tables, keys, key, &before, Some(&nulls));
    }
}

/// Of a collation, it knows only whether case matters.
fn equal(one: &Value, other: &Value, collation: Option<&str>) -> bool {
    match (one.as_str(), other.as_str(), collation) {
        (Some(one), Some(other), Some(name)) if name.ends_with("_ci") => {
            one.to_lowercase() == other.to_lowercase()
        }
        _ => one == other,
    }
}
