//! The `foreign_keys` lines of `describe_cascades`, which tell a reader how to keep an index of the tables that unlogged
//! cascades change, and the fields of `cascade` lines (`schemas/change.md`). Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use plimsoll_mysql::changes::line::field;
use serde::{Deserialize, Serialize};

use super::comparison::Comparison;
pub use super::cursor::Attempt;
use super::definitions::CascadingKey;
use super::shape::Fields;
use crate::schema::{Action, TableName};

/// The whole line.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(tag = "op", rename = "foreign_keys")]
pub struct Keys {
    pub cluster: String,
    /// The LSN at which it holds, or 0 before the first record.
    pub at: u64,
    pub step: Step,
    /// The bits of that record's timestamp, if the step is one of the record.
    pub time: u64,
    /// A snapshot's rows follow.
    pub in_snapshot: bool,
    pub attempt: Attempt,
    /// Table names are in lower case here, and perhaps not in rows.
    pub folds_names: bool,
    /// The names whose rows DDL has removed, moved or changed.
    pub gone: Vec<TableName>,
    /// Those of them whose rows are still known.
    pub moved: Vec<Moved>,
    pub children: Vec<Child>,
}

/// Where a line stands among those of one LSN.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// After so many of the record's DDL statements.
    Record(u32),
    /// Before a new snapshot.
    Snapshot,
    /// Before the next record.
    #[default]
    Start,
}

/// A table that DDL has renamed or altered.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Moved {
    pub from: TableName,
    pub to: TableName,
    /// All that the reader gets from now on.
    pub columns: Vec<(String, Source)>,
}

/// The values that old rows have in a column.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    Column(String),
    /// As JSON.
    Value(String),
    Unknown,
}

/// A selected table that a foreign key changes without row events.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Child {
    pub table: TableName,
    /// Why its changes cannot be found exactly.
    pub unfit: Option<String>,
    /// Those of its rows' lines, in order.
    pub columns: Vec<String>,
    pub key: Vec<String>,
    /// The columns by which cascades find its rows, and go on from them.
    pub needed: BTreeSet<String>,
    /// A cascade can update its rows.
    pub is_updated: bool,
    pub foreign_keys: Vec<ForeignKey>,
    /// The fields after `after` in its rows' lines.
    pub ending: String,
    /// The feed has created or emptied it, and has had no row since.
    pub is_empty: bool,
    /// The snapshot has all its rows.
    pub is_read: bool,
}

/// A foreign key with CASCADE or SET NULL.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ForeignKey {
    pub table: TableName,
    pub columns: Vec<String>,
    pub parent: TableName,
    pub parent_columns: Vec<String>,
    pub on_delete: Action,
    pub on_update: Action,
    /// Of the columns that are text.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub collations: BTreeMap<String, String>,
    /// One for each column, unless the table is unfit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub comparisons: Vec<Comparison>,
    #[serde(skip)]
    pub(super) has_versioned_parent: bool,
    #[serde(skip)]
    pub(super) has_versioned_child: bool,
}

impl ForeignKey {
    pub(super) fn of(one: &CascadingKey) -> ForeignKey {
        let CascadingKey { child, key, collations, .. } = one;
        let known = key.columns.iter().zip(collations);
        ForeignKey {
            table: child.clone(),
            columns: key.columns.clone(),
            parent: key.parent.clone(),
            parent_columns: key.parent_columns.clone(),
            on_delete: key.on_delete,
            on_update: key.on_update,
            collations: known.filter_map(|(name, it)| Some((name.clone(), it.clone()?))).collect(),
            comparisons: Vec::new(),
            has_versioned_parent: one.has_versioned_parent,
            has_versioned_child: one.has_versioned_child,
        }
    }

    /// What an update, or else a delete, of the parent does to its children.
    pub fn action(&self, is_update: bool) -> Action {
        if is_update { self.on_update } else { self.on_delete }
    }

    /// Appends the fields of a `cascade` line from `table` on. The values are those of its columns, and the cascade goes
    /// on by the keys `further`.
    ///
    /// # Errors
    /// `out` has failed.
    pub fn write_cascade<'a, V: Serialize>(
        &self,
        (action, before, after): (&str, Vec<V>, Option<Vec<V>>),
        further: impl Iterator<Item = &'a ForeignKey>,
        out: &mut impl Write,
    ) -> io::Result<()> {
        let named = |values: Vec<V>| Fields(self.columns.iter().cloned().zip(values).collect());
        field("table", &self.table, out)?;
        field("before", &named(before), out)?;
        field("after", &after.map(named), out)?;
        field("action", &action, out)?;
        if !self.collations.is_empty() {
            field("collations", &self.collations, out)?;
        }
        let further = further.map(|key| ForeignKey { comparisons: Vec::new(), ..key.clone() });
        let further = Vec::from_iter(further);
        if further.is_empty() { Ok(()) } else { field("foreign_keys", &further, out) }
    }
}
