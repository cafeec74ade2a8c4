//! Matches the columns of a table map to the followed definition, which also checks that definition. Pure.

use std::collections::HashMap;
use std::sync::Arc;

use plimsoll_mysql::binlog::ColumnType;
use plimsoll_mysql::changes::{self, DeclaredColumns, Detail, Row, Value};
use plimsoll_node::config::TypeOverride;

use crate::layout::Selection;
use crate::schema::{Kind, Schema, Table, TableName};

/// For each column of the definition, its position in the table map.
#[derive(Debug, Clone)]
pub struct Binding(Vec<usize>);

/// The servers log these, but no statement can name them.
fn is_internal(column: &str) -> bool {
    column.starts_with("!hidden!") || column.starts_with("DB_ROW_HASH_")
}

fn agrees(kind: &Kind, logged: &changes::Column) -> bool {
    let code = logged.kind.code;
    let is_old =
        |code, digits| logged.kind == ColumnType { code, meta: 0 }.with_old_fraction(digits);
    match *kind {
        Kind::Integer { bytes, unsigned } => {
            unsigned == logged.unsigned
                && matches!((bytes, code), (1, 1) | (2, 2) | (3, 9) | (4, 3) | (8, 8))
        }
        Kind::Decimal { precision, scale } => {
            code == 246 && logged.kind.meta.to_le_bytes() == [precision, scale]
        }
        Kind::Float => code == 4,
        Kind::Double => code == 5,
        Kind::Bit(bits) => {
            code == 16 && (logged.kind.meta >> 8) * 8 + (logged.kind.meta & 0xff) == u16::from(bits)
        }
        Kind::Year => code == 13,
        Kind::Date => matches!(code, 10 | 14),
        Kind::Time(digits) => code == 19 || is_old(11, digits),
        Kind::Datetime(digits) => code == 18 || is_old(12, digits),
        Kind::Timestamp(digits) => code == 17 || is_old(7, digits),
        Kind::Enum(_) => code == 247,
        Kind::Set(_) => code == 248,
        Kind::Json => code == 245,
        Kind::Geometry => code == 255,
        Kind::Text { .. }
        | Kind::Binary { .. }
        | Kind::Vector
        | Kind::Uuid
        | Kind::Inet4
        | Kind::Inet6 => {
            matches!(code, 15 | 140 | 141 | 242 | 249..=254)
        }
    }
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
    pub fn checked(table: &Table, logged: &changes::Table) -> Result<Binding, String> {
        if logged.detail != Detail::Full {
            return Err("it was written without binlog_row_metadata=FULL".to_owned());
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
    /// On MariaDB: the temporal columns that have a fraction.
    fractions: HashMap<(TableName, String), u8>,
}

impl Hints {
    pub fn new(schema: &Schema, selection: &Arc<Selection>) -> Arc<Hints> {
        let mut fractions = HashMap::new();
        for table in schema.tables.values().filter(|_| schema.context.mariadb) {
            for column in &table.columns {
                if let Kind::Time(digits @ 1..)
                | Kind::Datetime(digits @ 1..)
                | Kind::Timestamp(digits @ 1..) = column.kind
                {
                    fractions.insert((table.name.clone(), column.name.clone()), digits);
                }
            }
        }
        Arc::new(Hints { selection: Arc::clone(selection), fractions })
    }
}

impl DeclaredColumns for Hints {
    /// [`Binding`] tells MariaDB's internal columns apart.
    fn is_declared(&self, _: &changes::Table, _: &str) -> bool {
        true
    }

    fn fraction(&self, database: &str, table: &str, column: &str) -> u8 {
        let table = TableName { database: database.to_owned(), name: table.to_owned() };
        self.fractions.get(&(table, column.to_owned())).copied().unwrap_or(0)
    }

    fn wants_bytes(&self, database: &str, table: &str, column: &str) -> bool {
        self.selection.type_of(database, table, column) == Some(TypeOverride::Bytea)
    }
}
