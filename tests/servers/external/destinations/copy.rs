//! Compares a destination's rows with SELECT. Each table has the key `id`, and the column `v`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::super::job::Job;
use crate::support::operator::SOON;
use crate::support::{Result, ensure, wait};

/// `id|v` by key.
pub type Rows = BTreeMap<String, String>;

/// Each table's rows, after so many bytes of a script's output.
#[derive(Default)]
pub struct Copies {
    pub offset: u64,
    pub tables: BTreeMap<String, Rows>,
}

pub fn query(table: &str) -> String {
    format!("SELECT CONCAT(id, '|', IFNULL(v, 'null')) FROM shop.`{table}`")
}

pub fn text(row: &Value) -> String {
    let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    format!("{}|{}", plain(&row["id"]), plain(&row["v"]))
}

/// Waits until `copy` has the `selected` rows.
pub async fn becomes(
    selected: Vec<String>,
    tail: &Job,
    copy: impl Fn() -> Result<Rows>,
) -> Result<()> {
    let selected = BTreeSet::from_iter(selected);
    wait::until("the copy equals SELECT", SOON, async || {
        let copy = copy()?;
        let rows = BTreeSet::from_iter(copy.values().cloned());
        let few = |one: &BTreeSet<String>, other| -> Vec<String> {
            one.difference(other).take(5).map(|row| row.chars().take(40).collect()).collect()
        };
        ensure!(
            rows == selected && copy.len() == rows.len(),
            "it has {} rows of {}, lacks {:?}, and has also {:?}. tail says: {}",
            copy.len(),
            selected.len(),
            few(&selected, &rows),
            few(&rows, &selected),
            tail.said()
        );
        Ok(())
    })
    .await
}

/// The words after `option` in the error with which `tail` has stopped, up to the sentence's end.
pub fn advice(tail: &Job, option: &str) -> String {
    let said = tail.said();
    let rest = said.split_once(option).unwrap_or_default().1;
    format!("{option}{}", rest.split(". ").next().unwrap_or_default().replace('\'', ""))
}
