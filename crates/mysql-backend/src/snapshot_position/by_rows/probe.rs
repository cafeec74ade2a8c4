//! Reads single rows of the snapshot, with the values that the binlog gives.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

use plimsoll_mysql::changes::defined::Defined;
use plimsoll_mysql::changes::selected::{Declared, Forms, Selected};
use plimsoll_mysql::changes::{self, DeclaredColumns, Detail, Value};
use plimsoll_mysql::server::{self, Session, quote, quote_bytes, text};

use super::history::{RowStates, Values};
use crate::catalog::{self, TableName};
use crate::schema::{self, Context, ForeignKey, IndexKind, Kind, RowDefinition};
use crate::table_sql::column::quoted;

/// Rows that may share the part of a key that is searched for.
const SIMILAR_MAX: usize = 100;

/// A table whose rows change only as the log says.
#[derive(Debug)]
pub(super) struct Probe {
    table: schema::Table,
    definition: RowDefinition,
    selected: Selected,
    key: Vec<usize>,
}

impl Probe {
    /// `None` if its rows prove nothing.
    pub async fn of(
        session: &mut Session,
        name: &TableName,
    ) -> Result<Option<Probe>, server::Error> {
        let shown = format!("SHOW CREATE TABLE {}.{}", quoted(&name.0), quoted(&name.1));
        let Some(shown) = unless_refused(session.row(shown).await)? else { return Ok(None) };
        let declared = catalog::columns_of(session, &name.0, &name.1).await?;
        Ok(Probe::new(name, &text(&shown, 1), &declared))
    }

    fn new(name: &TableName, sql: &str, declared: &[Declared]) -> Option<Probe> {
        let context = Context::default();
        let table =
            schema::read_definition(&context, context.table_name(&name.0, &name.1), sql.as_bytes())
                .ok()?;
        // The log lacks the rows of a cascade.
        if table.engine != "innodb"
            || table.foreign_keys.iter().any(ForeignKey::cascades)
            || !table.columns.iter().map(|it| &it.name).eq(declared.iter().map(|it| &it.name))
        {
            return None;
        }
        let primary = table.indexes.iter().find(|index| index.kind == IndexKind::Primary)?;
        let key: Vec<usize> =
            primary.columns.iter().map(|name| table.position(name)).collect::<Option<_>>()?;
        let forms = Forms { mariadb: false, convert_charsets: false, verbatim: true };
        let selected = Selected::new(name.clone(), declared, key.clone(), forms).ok()?;
        Some(Probe { definition: RowDefinition::of(&table, false)?, table, selected, key })
    }

    /// For the key's first columns, as far as they are integers or strings.
    fn conditions(&self, key: &Values) -> Vec<String> {
        let condition = |(at, value): &(usize, Value)| {
            let column = &self.table.columns[*at];
            let literal = match (&column.kind, value) {
                (Kind::Integer { .. }, Value::Integer(number)) => number.to_string(),
                (Kind::Integer { .. }, Value::Text(digits)) => {
                    digits.parse::<i128>().ok()?.to_string()
                }
                (Kind::Text { .. }, Value::Text(text)) => quote(text),
                (Kind::Text { .. } | Kind::Binary { .. }, Value::Bytes { bytes, charset }) => {
                    format!("_{} {}", charset.unwrap_or("binary"), quote_bytes(bytes))
                }
                _ => return None,
            };
            Some(format!("{}={literal}", quoted(&column.name)))
        };
        key.iter().map_while(condition).collect()
    }

    /// The log's value of a generated column may not be the one that is computed now.
    fn is_comparable(&self, at: usize) -> bool {
        let column = &self.table.columns[at];
        column.generated.is_none() && column.kind != Kind::Json
    }
}

/// The tables of a window.
#[derive(Debug, Default)]
pub(super) struct Probes {
    tables: HashMap<TableName, Probe>,
    /// The only one that is read from the snapshot.
    database: Option<String>,
    requested: Mutex<BTreeSet<TableName>>,
}

impl Probes {
    pub fn new(tables: HashMap<TableName, Probe>, database: Option<&str>) -> Probes {
        Probes { tables, database: database.map(str::to_owned), ..Probes::default() }
    }

    /// Whether the position depends on the changes of this table. Those of another database, which the account may
    /// not read, would leave it in doubt for as long as they go on.
    pub fn matters(&self, logged: &changes::Table) -> bool {
        self.database.as_ref().is_none_or(|only| *only == logged.database)
            || self.of(logged).is_some()
    }

    /// The tables whose maps were read with these.
    pub fn requested(&self) -> BTreeSet<TableName> {
        self.requested.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn of(&self, logged: &changes::Table) -> Option<&Probe> {
        self.tables.get(&(logged.database.clone(), logged.name.clone()))
    }

    /// The columns of its primary key, if its rows can be compared.
    pub fn key_of(&self, logged: &changes::Table) -> Option<&[usize]> {
        let probe = self.of(logged).filter(|_| logged.detail == Detail::Full)?;
        let names = logged.columns.iter().map(|it| &it.name).take(probe.table.columns.len());
        names.eq(probe.table.columns.iter().map(|it| &it.name)).then_some(&probe.key)
    }

    /// The row as the snapshot has it, which may be not at all. `None` if that cannot be found out.
    pub async fn read(
        &self,
        session: &mut Session,
        row: &RowStates,
    ) -> Result<Option<Option<Values>>, server::Error> {
        let Some(probe) = self.tables.get(&row.table) else { return Ok(None) };
        let conditions = probe.conditions(&row.key);
        if conditions.is_empty() {
            return Ok(None);
        }
        let sql = format!(
            "SELECT {} FROM {}.{} WHERE {} LIMIT {SIMILAR_MAX}",
            probe.selected.expressions().join(","),
            quoted(&row.table.0),
            quoted(&row.table.1),
            conditions.join(" AND ")
        );
        session.execute("SET character_set_results=binary").await?;
        let rows = session.rows(sql).await;
        session.execute("SET NAMES utf8mb4").await?;
        let Some(rows) = unless_refused(rows)?.filter(|rows| rows.len() < SIMILAR_MAX) else {
            return Ok(None);
        };
        let rows: Result<Vec<_>, _> = rows.into_iter().map(|it| probe.selected.row(it)).collect();
        let Ok(rows) = rows else { return Ok(None) };
        // The collation may also match a key in other letters.
        let found = rows.into_iter().find(|it| row.key.iter().all(|part| it.values.contains(part)));
        let comparable = |(at, _): &(usize, Value)| probe.is_comparable(*at);
        Ok(Some(found.map(|found| found.values.into_iter().filter(comparable).collect())))
    }
}

/// `None` if DDL has dropped, changed or locked the table.
fn unless_refused<T>(answer: Result<T, server::Error>) -> Result<Option<T>, server::Error> {
    match answer {
        Err(error) if error.number().is_some() => Ok(None),
        answer => answer.map(Some),
    }
}

impl DeclaredColumns for Probes {
    fn is_declared(&self, _: &changes::Table, _: &str) -> bool {
        true
    }

    fn define(&self, logged: &changes::Table) -> Result<Option<Arc<Defined>>, String> {
        Ok(self.of(logged).and_then(|probe| probe.definition.fit(logged).ok()))
    }

    fn wants_rows(&self, database: &str, table: &str) -> bool {
        let mut requested = self.requested.lock().unwrap_or_else(PoisonError::into_inner);
        requested.insert((database.to_owned(), table.to_owned()));
        true
    }
}
