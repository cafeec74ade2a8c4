//! Matches the columns of a table map to the followed definition, which also checks that definition. Pure.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use plimsoll_mysql::changes::defined::Defined;
use plimsoll_mysql::changes::{self, DeclaredColumns, Detail, Row, Value};
use plimsoll_node::config::TypeOverride;

use crate::layout::Selection;
use crate::schema::{Column, Context, Kind, RowDefinition, Schema, Table, TableName, has_type};

/// For each column of the definition, its position in the table map.
#[derive(Debug, Clone)]
pub struct Binding(Vec<usize>);

/// The servers log these, but no statement can name them.
fn is_internal(column: &str) -> bool {
    column.starts_with("!hidden!") || column.starts_with("DB_ROW_HASH_")
}

fn agrees(kind: &Kind, logged: &changes::Column) -> bool {
    has_type(kind, logged.kind)
        && !matches!(kind, Kind::Integer { unsigned, .. } if *unsigned != logged.unsigned)
}

impl Binding {
    /// By names alone, as for the rows of a snapshot.
    ///
    /// # Errors
    /// The difference.
    pub fn by_name(table: &Table, logged: &changes::Table) -> Result<Binding, String> {
        let mut positions = vec![None; table.columns.len()];
        for (at, column) in logged.columns.iter().enumerate() {
            let in_place = table.columns.get(at).is_some_and(|own| own.name == column.name);
            match if in_place { Some(at) } else { table.position(&column.name) } {
                Some(own) => positions[own] = Some(at),
                None if is_internal(&column.name) => {}
                None => return Err(format!("its rows have the unknown column {}", column.name)),
            }
        }
        let found = positions.into_iter().zip(&table.columns);
        let found = found.map(|(at, column)| {
            at.ok_or_else(|| format!("its rows lack the column {}", column.name))
        });
        found.collect::<Result<_, _>>().map(Binding)
    }

    /// For the rows of a table map.
    ///
    /// # Errors
    /// The difference.
    pub fn checked(
        table: &Table,
        logged: &changes::Table,
        mariadb: bool,
    ) -> Result<Binding, String> {
        if logged.detail != Detail::Full {
            let misfit = RowDefinition::of(table, mariadb).and_then(|own| own.fit(logged).err());
            return Err(misfit.unwrap_or_else(|| "its rows have no column names".to_owned()));
        }
        let binding = Binding::by_name(table, logged)?;
        match table
            .columns
            .iter()
            .zip(&binding.0)
            .find(|(column, at)| !agrees(&column.kind, &logged.columns[**at]))
        {
            Some((column, _)) => Err(format!("its column {} has changed its type", column.name)),
            None => Ok(binding),
        }
    }

    /// The values in the definition's order. `None` if the image lacks some.
    pub fn values<'a>(&self, row: &'a Row) -> Option<Vec<&'a Value>> {
        let value = |at: &usize| {
            let in_place = row.values.get(*at).filter(|(index, _)| index == at);
            let (_, value) =
                in_place.or_else(|| row.values.iter().find(|(index, _)| index == at))?;
            (!matches!(value, Value::Differences(_))).then_some(value)
        };
        let mut values = Vec::with_capacity(self.0.len());
        for at in &self.0 {
            values.push(value(at)?);
        }
        Some(values)
    }
}

/// What the decoding of row events needs to know of the definitions and the configuration.
#[derive(Debug)]
pub(super) struct Hints {
    selection: Arc<Selection>,
    /// It changes within a CREATE TABLE ... SELECT.
    tables: RwLock<Tables>,
    /// The tables that are not decoded in this transaction, as `database.table`.
    skipped: RwLock<Vec<String>>,
}

#[derive(Debug, Default)]
struct Tables {
    all: HashMap<TableName, Hint>,
    lower_case_names: bool,
}

#[derive(Debug)]
struct Hint {
    /// The temporal columns that have a fraction.
    fractions: Vec<(String, u8)>,
    definition: Option<RowDefinition>,
}

impl Hint {
    fn of(table: &Table, mariadb: bool) -> Hint {
        let fraction = |column: &Column| match column.kind {
            Kind::Time(digits @ 1..)
            | Kind::Datetime(digits @ 1..)
            | Kind::Timestamp(digits @ 1..) => Some((column.name.clone(), digits)),
            _ => None,
        };
        let fractions = table.columns.iter().filter_map(fraction).collect();
        Hint { fractions, definition: RowDefinition::of(table, mariadb) }
    }
}

impl Tables {
    fn get(&self, database: &str, table: &str) -> Option<&Hint> {
        let context = Context { lower_case_names: self.lower_case_names, ..Context::default() };
        self.all.get(&context.table_name(database, table))
    }
}

impl Hints {
    pub fn new(schema: &Schema, selection: &Arc<Selection>) -> Arc<Hints> {
        let (tables, skipped) = Default::default();
        let hints = Hints { selection: Arc::clone(selection), tables, skipped };
        hints.replace(schema);
        Arc::new(hints)
    }

    pub fn replace(&self, schema: &Schema) {
        *self.tables.write().unwrap_or_else(PoisonError::into_inner) = Tables::default();
        self.update(schema, schema.tables.keys());
    }

    /// Only these tables have changed.
    pub fn update<'a>(&self, schema: &Schema, names: impl IntoIterator<Item = &'a TableName>) {
        let mut tables = self.tables.write().unwrap_or_else(PoisonError::into_inner);
        tables.lower_case_names = schema.context.lower_case_names;
        for name in names {
            match schema.tables.get(name) {
                Some(table) => {
                    tables.all.insert(name.clone(), Hint::of(table, schema.context.mariadb))
                }
                None => tables.all.remove(name),
            };
        }
    }

    pub fn skip(&self, tables: &[String]) {
        *self.skipped.write().unwrap_or_else(PoisonError::into_inner) = tables.to_vec();
    }

    fn tables(&self) -> RwLockReadGuard<'_, Tables> {
        self.tables.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DeclaredColumns for Hints {
    /// [`Binding`] tells MariaDB's internal columns apart.
    fn is_declared(&self, _: &changes::Table, _: &str) -> bool {
        true
    }

    fn fraction(&self, database: &str, table: &str, column: &str) -> u8 {
        let tables = self.tables();
        let mut fractions = tables.get(database, table).into_iter().flat_map(|it| &it.fractions);
        fractions.find(|(name, _)| name == column).map_or(0, |(_, digits)| *digits)
    }

    /// [`Binding::checked`] refuses a table that gets none.
    fn define(&self, logged: &changes::Table) -> Result<Option<Arc<Defined>>, String> {
        if logged.detail == Detail::Full {
            return Ok(None);
        }
        let tables = self.tables();
        let hint = tables.get(&logged.database, &logged.name);
        let definition = hint.and_then(|hint| hint.definition.as_ref());
        Ok(definition.and_then(|definition| definition.fit(logged).ok()))
    }

    fn wants_rows(&self, database: &str, table: &str) -> bool {
        let skipped = self.skipped.read().unwrap_or_else(PoisonError::into_inner);
        skipped.is_empty() || !skipped.contains(&format!("{database}.{table}"))
    }

    fn wants_bytes(&self, database: &str, table: &str, column: &str) -> bool {
        self.selection.type_of(database, table, column) == Some(TypeOverride::Bytea)
    }
}
