//! Changes a schema, and collects one [`Change`] for each table that a statement touches.

use std::collections::BTreeMap;

use super::{
    Cause, Change, Doubt, ForeignKey, Kind, Origin, Outcome, Partitioning, Schema, Table,
    TableName, has_unknown_labels, is_system_database, keys,
};

pub struct Edit<'a> {
    /// Its tables are changed only through the methods here.
    pub schema: &'a mut Schema,
    /// `after` is filled in at the end, and so are `origins` that stay empty.
    changes: Vec<Change>,
    /// The positions in `changes`, by the tables' current names.
    touched: BTreeMap<TableName, usize>,
    incomplete: Option<String>,
}

impl<'a> Edit<'a> {
    pub fn new(schema: &'a mut Schema) -> Edit<'a> {
        Edit { schema, changes: Vec::new(), touched: BTreeMap::new(), incomplete: None }
    }

    pub fn table(&self, name: &TableName) -> Option<&Table> {
        self.schema.tables.get(name)
    }

    fn begin_change(&mut self, name: TableName, before: Option<Table>) {
        self.touched.insert(name, self.changes.len());
        self.changes.push(Change { before, ..Change::default() });
    }

    /// For `origins` and `emptied`.
    pub fn change(&mut self, name: &TableName) -> Option<&mut Change> {
        if !self.touched.contains_key(name) {
            self.begin_change(name.clone(), Some(self.table(name)?.clone()));
        }
        self.changes.get_mut(*self.touched.get(name)?)
    }

    pub fn table_mut(&mut self, name: &TableName) -> Option<&mut Table> {
        self.change(name)?;
        self.schema.tables.get_mut(name)
    }

    /// Its rows are known again, unless its definition is not or an operator must look at it.
    pub fn empty(&mut self, name: &TableName) -> Option<()> {
        self.change(name)?.emptied = true;
        self.table_mut(name)?.lost.take_if(|lost| lost.cause != Cause::Differs);
        Some(())
    }

    /// Adds an empty table, in place of any other of its name.
    pub fn create(&mut self, table: Table) {
        self.remove(&table.name);
        if !is_system_database(&table.name.database) {
            self.doubt_waiting_keys(&table.name);
            self.begin_change(table.name.clone(), None);
            self.schema.tables.insert(table.name.clone(), table);
        }
    }

    pub fn remove(&mut self, name: &TableName) {
        self.change(name);
        self.touched.remove(name);
        self.schema.tables.remove(name);
    }

    /// Leaves the foreign keys that refer to the table as they are.
    pub fn rename(&mut self, from: &TableName, to: &TableName) {
        if is_system_database(&to.database) {
            return self.remove(from);
        }
        self.change(from);
        if let (Some(at), Some(mut table)) =
            (self.touched.remove(from), self.schema.tables.remove(from))
        {
            if self.table(to).is_some() {
                self.set_misjudged(format!("table {to} was thought to exist already"));
                self.remove(to);
            }
            self.doubt_waiting_keys(to);
            keys::rename_table(&mut table, to);
            self.touched.insert(to.clone(), at);
            self.schema.tables.insert(to.clone(), table);
        }
    }

    pub fn make_stale(&mut self, name: &TableName, doubt: Doubt, reason: &str) {
        if self.table(name).is_some_and(|table| !table.doubts(doubt))
            && let Some(table) = self.table_mut(name)
        {
            table.make_stale(doubt, reason);
        }
    }

    pub fn make_stale_where(&mut self, such: impl Fn(&Table) -> bool, doubt: Doubt, reason: &str) {
        for name in self.names_where(|table| !table.doubts(doubt) && such(table)) {
            self.make_stale(&name, doubt, reason);
        }
    }

    pub fn names_where(&self, such: impl Fn(&Table) -> bool) -> Vec<TableName> {
        let tables = self.schema.tables.values().filter(|table| such(table));
        tables.map(|table| table.name.clone()).collect()
    }

    pub fn set_incomplete(&mut self, reason: String) {
        self.incomplete.get_or_insert(reason);
    }

    /// A table exists that was thought not to, or the reverse.
    pub fn set_misjudged(&mut self, reason: String) {
        if !self.schema.context.is_ahead {
            self.set_incomplete(reason);
        }
    }

    /// Notes the foreign keys on text that referred to a table before it came. MariaDB accepts any such parent.
    fn doubt_waiting_keys(&mut self, parent: &TableName) {
        let waits = |child: &Table, key: &ForeignKey| {
            let is_text = |name: &String| {
                child
                    .position(name)
                    .is_some_and(|at| matches!(child.columns[at].kind, Kind::Text { .. }))
            };
            key.parent == *parent
                && child.name != *parent
                && key.cascades()
                && key.columns.iter().any(is_text)
        };
        let is_mariadb = self.schema.context.mariadb;
        for name in self.names_where(|child| {
            is_mariadb && child.foreign_keys.iter().any(|key| waits(child, key))
        }) {
            let Some(child) = self.table_mut(&name) else { continue };
            for at in 0..child.foreign_keys.len() {
                child.foreign_keys[at].unchecked |= waits(child, &child.foreign_keys[at]);
            }
        }
    }

    /// Whether a statement on this name certainly means a table of the schema. If it may mean one, or the table should
    /// be known, this records that.
    pub fn resolves(&mut self, name: &TableName, if_exists: bool) -> bool {
        let context = &self.schema.context;
        let temporary = context.temporary_tables.contains(name);
        let known = self.table(name).is_some();
        let other = temporary || context.views.contains(name) || is_system_database(&name.database);
        if known && temporary {
            self.make_stale(name, Doubt::Columns, "a temporary table has the same name");
            self.set_incomplete(format!("{name} is both a table and a temporary table"));
        } else if !known && !other && !if_exists {
            self.set_misjudged(format!("a statement names {name}, which is not a known table"));
        }
        known && !temporary
    }

    pub fn finish(mut self) -> Outcome {
        for (name, at) in &self.touched {
            if let Some(change) = self.changes.get_mut(*at) {
                change.after = self.schema.tables.get(name).cloned();
            }
        }
        self.changes.retain_mut(|change| {
            let (Some(before), Some(after)) = (&change.before, &change.after) else {
                change.origins.clear();
                return change.before.is_some() || change.after.is_some();
            };
            let unmoved: Vec<_> = (0..after.columns.len()).map(Origin::Column).collect();
            let moved = !change.origins.is_empty() && change.origins != unmoved;
            if after.why_stale().is_some() {
                change.origins.clear();
            } else if !moved {
                change.origins = unmoved;
            }
            before != after || moved || change.emptied || change.removed.is_some()
        });
        // No copy would follow for such a table, though the server may have substituted InnoDB for its engine.
        let mut tables = self.changes.iter().filter_map(|change| change.after.as_ref());
        if let Some(table) =
            tables.find(|table| table.stale.is_some() && table.without_rows.is_some())
        {
            self.incomplete
                .get_or_insert(format!("it is not certain that {} has no rows", table.name));
        }
        let imprecise =
            self.changes.iter().filter_map(|change| change.after.as_ref()).any(|table| {
                table.partitions.as_ref().is_some_and(Partitioning::is_imprecise)
                    || table.foreign_keys.iter().any(|key| key.unchecked)
                    || has_unknown_labels(table)
            });
        Outcome { changes: self.changes, incomplete: self.incomplete, imprecise }
    }
}
