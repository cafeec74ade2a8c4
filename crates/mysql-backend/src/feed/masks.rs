//! Which columns are excluded or hashed, and the definitions under which that cannot be kept up. Pure.

use std::collections::BTreeSet;

use plimsoll_node::config::MaskedColumns;

use super::pattern::Pattern;
use super::select::Entry;
use super::{ColumnList, HashKey};
use crate::schema::{self, Context, ForeignKey, Table, TableName};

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
        let [excluded, hashed] =
            [&self.excluded, &self.hashed].map(|list| (!list.0.is_empty()).then(|| list.text()));
        let lists = [None, None, excluded.as_deref(), hashed.as_deref()];
        filters_text(lists, self.key.as_ref().map(HashKey::id))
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

    /// Takes the defaults, labels and partition values of masked columns out of a definition that is stored at a target.
    /// Rows are decoded by the labels, so with a key those are kept, encrypted.
    pub fn withhold(&self, table: &mut Table) {
        if let Some(all) = &mut table.partitions
            && all.key.take_if(|key| self.of_column(&table.name, &key.column).is_some()).is_some()
        {
            all.parts.clear();
        }
        for column in &mut table.columns {
            if self.of_column(&table.name, &column.name).is_some() {
                column.default = None;
                schema::withhold_labels(column, |json| self.key.as_ref()?.seal(json));
            }
        }
    }

    /// Brings back the labels that [`Masks::withhold`] has encrypted with this key.
    pub fn reveal(&self, table: &mut Table) {
        for column in &mut table.columns {
            schema::reveal_labels(column, |text| self.key.as_ref()?.unseal(&text));
        }
    }

    /// The checks of a table before its snapshot, from its `SHOW CREATE TABLE`.
    pub(super) fn check_definition(
        &self,
        context: &Context,
        name: &TableName,
        sql: &[u8],
    ) -> Result<(), String> {
        let has = |word: &[u8]| sql.windows(word.len()).any(|it| it.eq_ignore_ascii_case(word));
        let may_expose = has(b" AS ") && !self.patterns(&name.database, &name.name).is_empty()
            || has(b"REFERENCES") && self.key.is_some();
        if !may_expose {
            return Ok(());
        }
        let table = schema::read_definition(context, name.clone(), sql).map_err(|why| {
            format!(
                "{why}, so it may deliver the values of an excluded or hashed column under another name. Add {name} to \
                 --exclude-tables, and pass --change-filters"
            )
        })?;
        self.check_generated(&table)?;
        table.foreign_keys.iter().try_for_each(|key| self.check_cascade((name, key), false))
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

/// Filters as they are stored and shown. The lists are those of the options that are named here, in any order of entries.
pub fn filters_text(lists: [Option<&str>; 4], key_id: Option<&str>) -> String {
    let option = |(name, list): (&str, Option<&str>)| {
        let entries = Vec::from_iter(BTreeSet::from_iter(list?.split(',')));
        Some(format!("{name} {}", entries.join(",")))
    };
    let options = ["--tables", "--exclude-tables", "--exclude-columns", "--hash-columns"];
    let key = key_id.map(|id| format!("and the hash key {id}"));
    Vec::from_iter(options.into_iter().zip(lists).filter_map(option).chain(key)).join(" ")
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

#[cfg(test)]
mod tests {
    use super::*;

    fn masks(key: &str) -> Masks {
        Masks::new(None, Some("d.t.h"), Some(HashKey::new(key.repeat(16).as_bytes()).unwrap()))
            .unwrap()
    }

    #[test]
    fn a_definition_that_is_not_understood_is_refused_and_not_quoted() {
        let context = Context::default();
        let sql = b"CREATE TABLE `t` (\n  `h` hyperint DEFAULT 's3cret',\n  `g` int AS (`h`)\n)";
        let check =
            |name| masks("a").check_definition(&context, &context.table_name("d", name), sql);
        let why = check("t").unwrap_err();
        assert!(why.contains("--exclude-tables") && !why.contains("s3cret"), "{why}");
        assert_eq!(check("other"), Ok(()));
    }

    #[test]
    fn withheld_labels_come_back_only_with_their_key() {
        let context = Context::default();
        let sql = b"CREATE TABLE `t` (`h` set('s3cret','b'), `e` enum('plain')) CHARSET=utf8mb4";
        let table = schema::read_definition(&context, context.table_name("d", "t"), sql).unwrap();
        let mut stored = table.clone();
        masks("a").withhold(&mut stored);
        let json = serde_json::to_string(&stored).unwrap();
        assert!(!json.contains("s3cret") && json.contains("plain"), "{json}");
        for (key, is_known) in [("a", true), ("b", false)] {
            let mut read: Table = serde_json::from_str(&json).unwrap();
            masks(key).reveal(&mut read);
            assert_eq!((read == table, schema::has_unknown_labels(&read)), (is_known, !is_known));
        }
    }
}
