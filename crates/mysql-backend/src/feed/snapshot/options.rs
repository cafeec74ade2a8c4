//! What a consumer asks of a snapshot, and which tables that selects.

use wal::{ClusterId, Lsn};

use super::Cursor;
use crate::feed::children::{Children, Feed};
use crate::feed::foreign_keys::{Attempt, Step};
use crate::feed::unmatched::{ALLOW, hint};
use crate::feed::{Definitions, Filters, Shape, Tables, Warning};
use crate::snapshot::Catalog;

/// A consumer's snapshot options.
#[derive(Debug, Clone)]
pub struct Options {
    pub tables: Tables,
    /// The tables to read for a consumer that has the others.
    pub added: Option<Tables>,
    pub sql: bool,
    pub shape: Shape,
    /// The reader cannot take back the rows that it was sent after its last checkpoint.
    pub has_destination: bool,
}

impl Options {
    /// What narrows the selected tables to those that are read.
    pub(super) fn snapshot_tables(&self, cursor: Option<&Cursor>) -> Tables {
        let is_partial = cursor.is_some_and(|cursor| !cursor.reads_all);
        self.added.clone().filter(|_| is_partial).unwrap_or_default()
    }

    /// Why a new snapshot must not start: an entry matches no table, so the snapshot would look complete without it.
    /// `db.*` may name an empty database.
    pub fn refusal(&self, catalog: &Catalog, cursor: Option<&Cursor>) -> Option<String> {
        let names = || catalog.tables.iter().map(|table| (&*table.database, &*table.name));
        let added = self.snapshot_tables(cursor);
        let entries = if added.0.is_empty() { &self.tables.0 } else { &added.0 };
        entries.iter().find_map(|entry| {
            let mut matching =
                names().filter(|(database, table)| entry.matches(database, table)).peekable();
            let (text, exists) = (entry.text(), matching.peek().is_some());
            if exists {
                return (!matching
                    .any(|(database, table)| self.tables.wants_name(database, table)))
                .then(|| {
                    format!(
                        "the snapshot table {text} is not selected. Add it to --tables (tables=)"
                    )
                });
            }
            let is_empty_database = entry.table.as_str() == "*"
                && catalog.databases.iter().any(|database| entry.database.matches(&database.name));
            (!is_empty_database).then(|| {
                format!("the table filter {text} matches no table{}. {ALLOW}", hint(entry, names()))
            })
        })
    }

    /// The `foreign_keys` line before a new snapshot, if the reader has asked for it. Blocks its thread.
    pub fn cascades(
        &self,
        definitions: &Definitions,
        (cluster, lsn): (ClusterId, Lsn),
        attempt: &Attempt,
    ) -> Vec<u8> {
        let (tables, shape, attempt) = (&self.tables, &self.shape, Some(attempt));
        let feed = Feed { tables, shape, definitions, catch_up: None, attempt };
        match self.shape.describe_cascades {
            true => Children::default().line(&feed, cluster, (Some(lsn), Step::Snapshot, None)),
            false => Vec::new(),
        }
    }

    /// The warnings that the feed after the snapshot would start with. Blocks its thread.
    pub fn warnings(&self, definitions: &Definitions) -> Vec<Warning> {
        Filters { tables: &self.tables, masks: &self.shape.masks, definitions }.warnings()
    }
}
