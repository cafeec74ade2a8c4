//! Stops a reader before the values of a masked column come under another name.

use std::collections::HashMap;
use std::sync::Arc;

use plimsoll_mysql::binlog::Event;
use plimsoll_mysql::changes::{self, Detail};
use wal::Lsn;

use super::ddl_warnings::{moved_to, text};
use super::masks::refuse;
use super::pattern::Pattern;
use super::select::Entry;
use super::{Definitions, Error, Masks, Tables};
use crate::catalog::TableName;
use crate::schema::{self, Ddl, Effect};

/// The column names of some tables.
pub type Columns = HashMap<schema::TableName, Vec<String>>;

/// One feed's checks.
pub(super) struct Exposure {
    masks: Masks,
    definitions: Arc<Definitions>,
    /// The columns of each table with masked ones, as logged DDL has left them. `None` before the first record.
    columns: Option<Columns>,
    /// The foreign keys have not changed since they were checked.
    has_checked_keys: bool,
}

impl Exposure {
    pub fn new(masks: Masks, definitions: Arc<Definitions>) -> Exposure {
        Exposure { masks, definitions, columns: None, has_checked_keys: false }
    }

    /// Call before each record, which may replace a definition with the server's.
    pub fn begin(&mut self) {
        if self.columns.is_none() {
            self.columns = Some(HashMap::new());
            self.learn(|_| true);
        }
    }

    /// Call after each DDL statement has been followed.
    pub fn follow(&mut self, ddl: &Ddl) {
        let names = ddl.tables.iter().map(|(database, name)| self.definitions.fold(database, name));
        let names: Vec<_> = names.filter(|_| !self.masks.is_empty()).collect();
        self.columns.iter_mut().for_each(|all| all.retain(|name, _| !names.contains(name)));
        self.learn(|name| names.contains(name));
        self.has_checked_keys = false;
    }

    fn learn(&mut self, has_name: impl Fn(&schema::TableName) -> bool) {
        let Some(all) = self.columns.as_mut().filter(|_| !self.masks.is_empty()) else {
            return;
        };
        let is_wanted = |it: &schema::TableName| {
            has_name(it) && !self.masks.patterns(&it.database, &it.name).is_empty()
        };
        for table in self.definitions.followed(is_wanted) {
            all.insert(table.name, table.columns.into_iter().map(|it| it.name).collect());
        }
    }

    /// Fails if a foreign key of a selected table cascades by a hashed column. Call before each row, and after DDL.
    pub fn check_keys(&mut self, tables: &Tables, lsn: Lsn) -> Result<(), Error> {
        if self.has_checked_keys || self.masks.key().is_none() {
            return Ok(());
        }
        let Some(keys) = self.definitions.cascading_keys() else { return Ok(()) };
        self.has_checked_keys = true;
        let mut keys =
            keys.iter().filter(|it| tables.wants_name(&it.child.database, &it.child.name));
        keys.try_for_each(|it| self.masks.check_cascade((&it.child, &it.key), false))
            .map_err(|why| Error::Exposed { lsn, why })
    }

    /// Fails if a masked column has gone without logged DDL and another one has come, or if one is generated from it.
    pub fn check_rows(&mut self, logged: &changes::Table, lsn: Lsn) -> Result<(), Error> {
        let own = (&*logged.database, &*logged.name);
        if logged.detail != Detail::Full || self.masks.patterns(own.0, own.1).is_empty() {
            return Ok(());
        }
        let name = self.definitions.fold(own.0, own.1);
        let now: Vec<String> = logged.columns.iter().map(|it| it.name.clone()).collect();
        let before = self.columns.as_ref().and_then(|all| all.get(&name)).unwrap_or(&now);
        refuse(&self.masks.replacements(&name, before, &now))
            .and_then(|()| self.check_generated(&name, self.definitions.table(logged)))
            .map_err(|why| Error::Exposed { lsn, why })?;
        self.columns.get_or_insert_default().insert(name, now);
        Ok(())
    }

    /// Without a `defined` table, it goes by a server's text.
    pub fn check_generated(
        &self,
        name: &schema::TableName,
        defined: Option<schema::Table>,
    ) -> Result<(), String> {
        match defined {
            Some(defined) => self.masks.check_generated(&defined),
            None => self.definitions.shown(name).map_or(Ok(()), |(context, sql)| {
                self.masks.check_definition(&context, name, sql.as_bytes())
            }),
        }
    }

    /// For DDL that has been followed. `has_rows`: it may be a CREATE TABLE ... SELECT.
    pub fn check_ddl(
        &self,
        ddl: &Ddl,
        has_rows: bool,
        tables: &Tables,
        lsn: Lsn,
    ) -> Result<(), Error> {
        let selected = |table: &TableName| tables.wants_name(&table.0, &table.1);
        let check = || {
            self.masks.check_summary(ddl, has_rows, &selected)?;
            let Some(table) =
                ddl.tables.first().filter(|it| !self.masks.is_empty() && selected(it))
            else {
                return Ok(());
            };
            let name = self.definitions.fold(&table.0, &table.1);
            let defined = self.definitions.followed(|it| *it == name);
            defined.iter().try_for_each(|table| self.masks.check_generated(table))
        };
        check().map_err(|why| Error::Exposed { lsn, why })
    }
}

impl Masks {
    /// For a reader that follows the definitions itself. `selected` takes a table's database and name.
    ///
    /// # Errors
    /// The statement gives the values of a masked column a name that is not masked.
    pub fn check_statement(
        &self,
        (database, text, event): (&str, &str, &Event),
        selected: impl Fn(&TableName) -> bool,
    ) -> Result<(), String> {
        if self.is_empty() {
            return Ok(());
        }
        // The servers log the table of a CREATE TABLE ... SELECT as SHOW CREATE TABLE prints it.
        self.check_summary(&Ddl::of(database, text, event), text.contains(" (\n  `"), &selected)
    }

    /// For definitions between which the DDL is not known. `now` has the selected tables.
    ///
    /// # Errors
    /// A masked column or its table has gone, and one has come that may have its values.
    pub fn check_unlogged(&self, before: &Columns, now: &Columns) -> Result<(), String> {
        let gone = before.iter().filter(|(name, _)| !now.contains_key(name));
        let gone = gone.flat_map(|(name, all)| {
            all.iter().filter(move |it| self.of_column(name, it).is_some())
        });
        let (gone, mut exposed) = (Vec::from_iter(gone), Vec::new());
        for (name, columns) in now {
            if let Some(known) = before.get(name) {
                exposed.extend(self.replacements(name, known, columns));
            } else {
                let moved = columns
                    .iter()
                    .filter(|it| gone.contains(it) && self.of_column(name, it).is_none());
                exposed.extend(moved.map(|column| format!("{name}.{column}")));
            }
        }
        exposed.sort();
        refuse(&exposed)
    }

    /// The new columns that are not masked, if a masked one has gone.
    fn replacements(
        &self,
        table: &schema::TableName,
        before: &[String],
        now: &[String],
    ) -> Vec<String> {
        let hides = |column: &String| self.of_column(table, column).is_some();
        let has_gone = before.iter().any(|column| hides(column) && !now.contains(column));
        let new = now.iter().filter(|it| has_gone && !before.contains(it) && !hides(it));
        new.map(|column| format!("{table}.{column}")).collect()
    }

    fn check_summary(
        &self,
        ddl: &Ddl,
        has_rows: bool,
        selected: &dyn Fn(&TableName) -> bool,
    ) -> Result<(), String> {
        let hides =
            |table: &TableName, column: &str| self.of((&table.0, &table.1), column).is_some();
        let (mut moved, mut exposed) = (moved_to(ddl, selected), Vec::new());
        match (&ddl.effect, ddl.tables.first().filter(|it| selected(it))) {
            (Effect::CreateLike(original), Some(copy)) => moved.push((copy, original)),
            // The binlog does not say what a new table is filled from. Tools for online schema changes put the
            // original's name into that of their copy.
            (Effect::Create(columns), Some(table)) => {
                let is_copy = |original: &Entry| has_rows || original.is_within(&table.0, &table.1);
                let is_copied = |column: &&String| {
                    let is_named =
                        |it: &Pattern| it.as_str() != "*" && it.matches_in_any_case(column);
                    self.entries().any(|(entry, it)| is_copy(entry) && is_named(it))
                };
                let copied = columns.iter().filter_map(|it| it.new.as_ref()).filter(is_copied);
                exposed.extend(copied.map(|column| (table, column.as_str())));
            }
            (Effect::Alter { columns, .. }, Some(table)) => {
                let renamed =
                    columns.iter().filter(|it| it.old.iter().any(|old| hides(table, old)));
                exposed.extend(renamed.filter_map(|it| Some((table, it.new.as_deref()?))));
            }
            _ => {}
        }
        if let (Effect::Alter { renames: false, .. }, [one, other]) = (&ddl.effect, &*ddl.tables) {
            // They trade rows.
            moved.extend([(one, other), (other, one)].into_iter().filter(|(new, _)| selected(new)));
        }
        for (new, old) in moved {
            exposed.extend(self.patterns(&old.0, &old.1).into_iter().map(|it| (new, it.as_str())));
        }
        exposed.retain(|(table, column)| !hides(table, column));
        refuse(&Vec::from_iter(exposed.iter().map(|(table, it)| format!("{}.{it}", text(table)))))
    }
}
