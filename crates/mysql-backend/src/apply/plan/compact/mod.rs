//! Compaction: a batch commits as a whole, so a row that it updates several times needs only its last image.
//!
//! In: one statement of the applier (`join`), and the keys of this server's tables. Out: a shorter statement that leaves
//! the same rows and AUTO_INCREMENT counters. If the server refuses it, the transactions are applied singly, as logged.

mod catalog;
mod events;
mod foreign_keys;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use catalog::Catalog;
pub use events::{compact, fuzz, stages};

use super::claims::{Key, Relations};
use crate::apply::table_name::TableName;

/// The tables whose keys are known.
pub type Tables = BTreeMap<TableName, Keys>;
/// The place of each table among the foreign keys.
pub type Related = BTreeMap<TableName, Relations>;

/// What limits the compaction of a table's rows. Columns are numbered from 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keys {
    columns: usize,
    primary: Vec<usize>,
    /// The other columns that a unique or foreign key may check, or that have AUTO_INCREMENT.
    constrained: Vec<usize>,
    /// The table is the parent or the child of a foreign key.
    related: bool,
    /// It has a primary key, and no cascade updates its rows.
    compacts: bool,
    /// The keys on which its changes can conflict with those of another session.
    claimed: Vec<Key>,
}
