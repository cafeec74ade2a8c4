//! Finds the entries of a feed's filters that match no table or column.
//!
//! A new feed with such an entry is refused, unless `allow_missing` is set. An entry for something that was dropped
//! after the feed's position does match.

use plimsoll_node::explain::Code;

use super::definitions::{Answer, Definitions, Question, Scope};
use super::pattern::Pattern;
use super::select::Entry;
use super::{Masks, Tables, Warning};
use crate::schema::Table;

/// Ends each refusal.
pub(super) const ALLOW: &str = "Correct it, or pass --allow-missing (allow_missing=true)";

/// The filters of one feed. `definitions` is at its start.
pub struct Filters<'a> {
    pub tables: &'a Tables,
    pub masks: &'a Masks,
    /// Asked on the calling thread.
    pub definitions: &'a Definitions,
}

impl Filters<'_> {
    /// Why a new feed must not start: an entry matches nothing. `db.*` may name an empty database.
    pub fn refusal(&self) -> Option<String> {
        self.findings(true).into_iter().next().map(|why| format!("{why}. {ALLOW}"))
    }

    /// One for each entry that matches nothing.
    pub(super) fn warnings(&self) -> Vec<Warning> {
        self.findings(false)
            .into_iter()
            .map(|why| Warning::new(Code::FEED_FILTER, why, []))
            .collect()
    }

    fn findings(&self, counts_databases: bool) -> Vec<String> {
        let tables = self
            .tables
            .0
            .iter()
            .chain(&self.tables.1)
            .filter_map(|entry| self.table(entry, counts_databases));
        let columns = self.masks.entries();
        let columns = columns.filter_map(|(entry, column)| self.column(entry, column));
        tables.chain(columns).collect()
    }

    fn table(&self, entry: &Entry, counts_databases: bool) -> Option<String> {
        if self.definitions.defines(|database, table| entry.matches(database, table), |_| true) {
            return None;
        }
        let answer = self.definitions.ask(&Question::Tables)?;
        let names = || {
            let names = answer.rows.iter().filter_map(|row| row.first_chunk::<2>());
            let names = names.filter(|[_, table]| counts_databases || !table.is_empty());
            names.map(|[one, other]| (&**one, &**other))
        };
        if names().any(|(database, table)| entry.matches(database, table)) {
            return None;
        }
        let hint = hint(entry, names().filter(|(_, table)| !table.is_empty()));
        (!self.existed(entry, &answer))
            .then(|| format!("the table filter {} matches no table{hint}", entry.text()))
    }

    fn column(&self, entry: &Entry, column: &Pattern) -> Option<String> {
        // In any case, as the entry is applied.
        let has_it =
            |table: &Table| table.columns.iter().any(|it| column.matches_in_any_case(&it.name));
        if self.definitions.defines(|one, other| entry.matches_in_any_case(one, other), has_it) {
            return None;
        }
        let listed = self.definitions.ask(&Question::Tables)?;
        let tables = listed.rows.iter().filter_map(|row| row.first_chunk::<2>());
        let tables = tables.filter(|[_, table]| !table.is_empty());
        let tables: Vec<_> =
            tables.filter(|[one, other]| entry.matches_in_any_case(one, other)).collect();
        let shared = |at: usize| {
            let first = &tables.first()?[at];
            tables.iter().all(|name| name[at] == *first).then(|| first.clone())
        };
        let text = format!("the column filter {}.{}", entry.text(), column.as_str());
        if tables.is_empty() {
            return (!self.existed(entry, &listed)).then(|| format!("{text} matches no table"));
        }
        let scope = Scope { database: shared(0), table: shared(1) };
        let answer = self.definitions.ask(&Question::Columns(scope))?;
        let mut columns = answer.rows.iter().filter_map(|row| row.first_chunk::<3>());
        let exists = columns.any(|[database, table, name]| {
            entry.matches_in_any_case(database, table) && column.matches_in_any_case(name)
        });
        let name = column.literal().map(|name| name.to_lowercase());
        let never_had_it = |[database, table]: &&[String; 2]| {
            self.definitions.held(&answer, &(database.clone(), table.clone()), name.as_deref())
        };
        (!exists && tables.iter().all(never_had_it)).then(|| format!("{text} matches no column"))
    }

    /// Whether the entry may match a table between the feed's position and now.
    fn existed(&self, entry: &Entry, answer: &Answer) -> bool {
        self.definitions.dropped(answer, |database, table| match table {
            Some(table) => entry.matches(database, table),
            None => entry.database.matches(database),
        })
    }
}

/// Names a table that the entry would match in another case. Empty if there is none.
pub(super) fn hint<'a>(
    entry: &Entry,
    mut names: impl Iterator<Item = (&'a str, &'a str)>,
) -> String {
    let similar = names.find(|(database, table)| entry.matches_in_any_case(database, table));
    let hint =
        |(database, table)| format!(" (names are case-sensitive; there is {database}.{table})");
    similar.map(hint).unwrap_or_default()
}
