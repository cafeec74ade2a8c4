//! Which columns are excluded or hashed, and the definitions under which that cannot be kept up. Pure.

use plimsoll_node::config::MaskedColumns;

use super::pattern::Pattern;
use super::select::Entry;
use super::{ColumnList, HashKey};
use crate::schema::{ForeignKey, Table, TableName};

/// Ends a refusal that names columns.
const ADD: &str =
    "Add that to --exclude-columns or --hash-columns, and pass --change-filters --allow-missing";

/// What a reader gets in place of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mask<'a> {
    Excluded,
    Hashed(&'a HashKey),
}

/// The columns whose values a reader must not get.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Masks {
    pub excluded: ColumnList,
    hashed: ColumnList,
    key: Option<HashKey>,
}

impl Masks {
    /// # Errors
    /// A list is invalid, or the key is missing.
    pub fn new(
        excluded: Option<&str>,
        hashed: Option<&str>,
        key: Option<HashKey>,
    ) -> Result<Masks, String> {
        if hashed.is_some() && key.is_none() {
            return Err(format!("hash_columns needs the header {}", HashKey::HEADER));
        }
        let list = |text: Option<&str>| text.map_or(Ok(ColumnList::default()), str::parse);
        Ok(Masks { excluded: list(excluded)?, hashed: list(hashed)?, key: hashed.and(key) })
    }

    /// # Errors
    /// As [`Masks::new`], or the key is too short.
    pub fn configured(
        MaskedColumns { excluded, hashed, key }: &MaskedColumns,
    ) -> Result<Masks, String> {
        let key = key.as_ref().map(|key| HashKey::new(key.reveal().as_bytes())).transpose()?;
        Masks::new(excluded.as_deref(), hashed.as_deref(), key)
    }

    pub fn is_empty(&self) -> bool {
        self.excluded.0.is_empty() && self.hashed.0.is_empty()
    }

    pub fn key(&self) -> Option<&HashKey> {
        self.key.as_ref()
    }

    /// As options, in one spelling, and with the key's id. Empty without any.
    pub fn text(&self) -> String {
        let options = [("--exclude-columns", &self.excluded), ("--hash-columns", &self.hashed)];
        let given = options.into_iter().filter(|(_, list)| !list.0.is_empty());
        let given = given.map(|(name, list)| format!("{name} {}", list.text()));
        let key = self.key.iter().map(|key| format!("and the hash key {}", key.id()));
        given.chain(key).collect::<Vec<_>>().join(" ")
    }

    /// Of both lists.
    pub(super) fn entries(&self) -> impl Iterator<Item = &(Entry, Pattern)> {
        self.excluded.0.iter().chain(&self.hashed.0)
    }

    /// Both lists as one.
    pub(super) fn all(&self) -> ColumnList {
        ColumnList(self.entries().cloned().collect())
    }

    /// The patterns of both lists for this table's columns.
    pub(super) fn patterns(&self, database: &str, table: &str) -> Vec<&Pattern> {
        [self.excluded.of(database, table), self.hashed.of(database, table)].concat()
    }

    /// A column in both lists is excluded.
    pub fn of(&self, (database, table): (&str, &str), column: &str) -> Option<Mask<'_>> {
        let is_in = |list: &ColumnList| {
            list.of(database, table).iter().any(|it| it.matches_in_any_case(column))
        };
        if is_in(&self.excluded) {
            return Some(Mask::Excluded);
        }
        self.key.as_ref().filter(|_| is_in(&self.hashed)).map(Mask::Hashed)
    }

    /// As [`Masks::of`].
    pub fn of_column(&self, table: &TableName, column: &str) -> Option<Mask<'_>> {
        self.of((&table.database, &table.name), column)
    }

    /// The first entry that matches none of these columns.
    pub fn unmatched(&self, columns: &[(&TableName, &str)]) -> Option<String> {
        let (entry, pattern) = self.entries().find(|(entry, pattern)| {
            !columns.iter().any(|(table, column)| {
                entry.matches_in_any_case(&table.database, &table.name)
                    && pattern.matches_in_any_case(column)
            })
        })?;
        Some(format!("{}.{}", entry.text(), pattern.as_str()))
    }

    /// # Errors
    /// A column is generated from a masked one, and is not masked itself.
    pub fn check_generated(&self, table: &Table) -> Result<(), String> {
        let is_masked = |column: &String| self.of_column(&table.name, column).is_some();
        let exposed = table.columns.iter().filter(|it| it.inputs.iter().any(is_masked));
        let exposed = exposed.filter(|it| !is_masked(&it.name));
        refuse(&Vec::from_iter(exposed.map(|it| format!("{}.{}", table.name, it.name))))
    }

    /// A cascade finds its rows by their values, and under their collation. With `needs_all`, an excluded column is
    /// refused too.
    ///
    /// # Errors
    /// A column of this foreign key of `child` is hashed, on either side.
    pub fn check_cascade(
        &self,
        (child, key): (&TableName, &ForeignKey),
        needs_all: bool,
    ) -> Result<(), String> {
        let own = key.columns.iter().map(|column| (child, column));
        let all = own.chain(key.parent_columns.iter().map(|column| (&key.parent, column)));
        for (table, column) in all.filter(|_| key.cascades()) {
            let option = match self.of_column(table, column) {
                Some(Mask::Hashed(_)) => "--hash-columns",
                Some(Mask::Excluded) if needs_all => "--exclude-columns",
                _ => continue,
            };
            return Err(format!(
                "a foreign key of {child} cascades by the values of {table}.{column}. Take that column out of \
                 {option}, or add {child} to --exclude-tables, and pass --change-filters"
            ));
        }
        Ok(())
    }
}

/// `columns` are entries of the filter.
pub(super) fn refuse(columns: &[String]) -> Result<(), String> {
    if columns.is_empty() {
        return Ok(());
    }
    let columns = columns.join(",");
    Err(format!(
        "the values of an excluded or hashed column would be delivered as {columns}. {ADD}"
    ))
}
