//! Stops a feed before the values of an excluded column come under another name.

use std::collections::HashMap;
use std::sync::Arc;

use plimsoll_mysql::changes::{self, Detail};
use wal::Lsn;

use super::ddl_warnings::{moved, text};
use super::pattern::Pattern;
use super::select::Entry;
use super::{Definitions, Error, ExcludedColumns, Tables};
use crate::catalog::TableName;
use crate::schema::{self, Ddl, Effect};

pub(super) struct Exposure {
    excluded: ExcludedColumns,
    definitions: Arc<Definitions>,
    /// The columns of each table with excluded ones, as logged DDL has left them. `None` before the first record.
    columns: Option<HashMap<schema::TableName, Vec<String>>>,
}

impl Exposure {
    pub fn new(excluded: ExcludedColumns, definitions: Arc<Definitions>) -> Exposure {
        Exposure { excluded, definitions, columns: None }
    }

    fn hides(&self, (database, table): (&str, &str), column: &str) -> bool {
        self.excluded.of(database, table).iter().any(|it| it.matches_in_any_case(column))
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
        let names: Vec<_> = names.filter(|_| !self.excluded.0.is_empty()).collect();
        self.columns.iter_mut().for_each(|all| all.retain(|name, _| !names.contains(name)));
        self.learn(|name| names.contains(name));
    }

    fn learn(&mut self, has_name: impl Fn(&schema::TableName) -> bool) {
        let Some(all) = self.columns.as_mut().filter(|_| !self.excluded.0.is_empty()) else {
            return;
        };
        let is_wanted = |it: &schema::TableName| {
            has_name(it) && !self.excluded.of(&it.database, &it.name).is_empty()
        };
        for table in self.definitions.followed(is_wanted) {
            all.insert(table.name, table.columns.into_iter().map(|it| it.name).collect());
        }
    }

    /// Fails if an excluded column has gone without logged DDL, and another one has come.
    pub fn check_rows(&mut self, logged: &changes::Table, lsn: Lsn) -> Result<(), Error> {
        let own = (&*logged.database, &*logged.name);
        if logged.detail != Detail::Full || self.excluded.of(own.0, own.1).is_empty() {
            return Ok(());
        }
        let name = self.definitions.fold(own.0, own.1);
        let now: Vec<String> = logged.columns.iter().map(|it| it.name.clone()).collect();
        let before = self.columns.as_ref().and_then(|all| all.get(&name)).unwrap_or(&now);
        if before.iter().any(|column| self.hides(own, column) && !now.contains(column)) {
            let new = now.iter().filter(|it| !before.contains(it) && !self.hides(own, it));
            refuse(new.map(|column| format!("{}.{}.{column}", own.0, own.1)).collect(), lsn)?;
        }
        self.columns.get_or_insert_default().insert(name, now);
        Ok(())
    }

    /// For DDL that has been followed. `has_rows`: it may be a CREATE TABLE ... SELECT.
    pub fn check_ddl(
        &self,
        ddl: &Ddl,
        has_rows: bool,
        tables: &Tables,
        lsn: Lsn,
    ) -> Result<(), Error> {
        if self.excluded.0.is_empty() {
            return Ok(());
        }
        let selected = |table: &&TableName| tables.wants_name(&table.0, &table.1);
        let hides = |table: &TableName, column: &str| self.hides((&table.0, &table.1), column);
        let (mut moved, mut exposed) = (moved(ddl, tables), Vec::new());
        match (&ddl.effect, ddl.tables.first().filter(selected)) {
            (Effect::CreateLike(original), Some(copy)) => moved.push((copy, original)),
            // The binlog does not say what a new table is filled from. Tools for online schema changes put the
            // original's name into that of their copy.
            (Effect::Create(columns), Some(table)) => {
                let is_copy = |original: &Entry| has_rows || original.is_within(&table.0, &table.1);
                let is_copied = |column: &&String| {
                    let is_named =
                        |it: &Pattern| it.as_str() != "*" && it.matches_in_any_case(column);
                    self.excluded.0.iter().any(|(entry, it)| is_copy(entry) && is_named(it))
                };
                let copied = columns.iter().filter_map(|it| it.new.as_ref()).filter(is_copied);
                exposed.extend(copied.map(|column| (table, column.as_str())));
            }
            (Effect::Alter { columns, .. }, Some(table)) => {
                let name = self.definitions.fold(&table.0, &table.1);
                let defined = self.definitions.followed(|it| *it == name).pop().unwrap_or_default();
                for column in columns {
                    let Some(new) = &column.new else { continue };
                    let inputs = defined.position(new).map(|at| &defined.columns[at].inputs);
                    let mut sources = column.old.iter().chain(inputs.into_iter().flatten());
                    exposed.extend(
                        sources.any(|it| hides(table, it)).then_some((table, new.as_str())),
                    );
                }
            }
            _ => {}
        }
        if let (Effect::Alter { renames: false, .. }, [one, other]) = (&ddl.effect, &*ddl.tables) {
            // They trade rows.
            moved.extend([(one, other), (other, one)].into_iter().filter(|(new, _)| selected(new)));
        }
        for (new, old) in moved {
            exposed
                .extend(self.excluded.of(&old.0, &old.1).into_iter().map(|it| (new, it.as_str())));
        }
        exposed.retain(|(table, column)| !hides(table, column));
        refuse(exposed.iter().map(|(table, it)| format!("{}.{it}", text(table))).collect(), lsn)
    }
}

/// `columns` are entries of the filter.
fn refuse(columns: Vec<String>, lsn: Lsn) -> Result<(), Error> {
    if columns.is_empty() {
        Ok(())
    } else {
        Err(Error::Exposed { lsn, columns: columns.join(",") })
    }
}
