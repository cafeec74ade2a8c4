//! The columns and keys of tables as their table maps would list them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use plimsoll_mysql::changes::selected::{Declared, Forms, Selected};
use plimsoll_mysql::server::{Session, text};

use crate::catalog;
use crate::feed::sql::Catalog;
use crate::snapshot::{Column, Error, SYSTEM_DATABASES, Table};

/// Makes each table select what its [`Selected`] converts, which comes with the columns' SQL types. Also returns the columns that SQL writes differently.
pub(super) async fn select(
    session: &mut Session,
    tables: &mut [Table],
    forms: Forms,
) -> Result<(Vec<(Selected, Vec<String>)>, Catalog), Error> {
    let keys = format!(
        "SELECT TABLE_SCHEMA,TABLE_NAME,INDEX_NAME,COLUMN_NAME FROM information_schema.STATISTICS \
         WHERE NON_UNIQUE=0 AND TABLE_SCHEMA NOT IN {SYSTEM_DATABASES} ORDER BY SEQ_IN_INDEX"
    );
    let columns =
        catalog::columns(session, &format!("TABLE_SCHEMA NOT IN {SYSTEM_DATABASES}")).await?;
    let keys = catalog::by_table(session, keys, |row| (text(row, 2), text(row, 3))).await?;
    let (mut selected, mut special) = (Vec::new(), HashMap::new());
    for table in tables {
        table.check_supported()?;
        let (name, quoted) = ((table.database.clone(), table.name.clone()), table.quoted());
        let refused = |why: &str| {
            Error::Refused(format!("table {quoted} cannot be part of a snapshot: {why}"))
        };
        if table.versioned && forms.verbatim {
            return Err(refused("SQL cannot write the history of a system-versioned table"));
        }
        let gone = || Error::Changed(format!("table {quoted} was dropped"));
        let listed = columns.get(&name).ok_or_else(gone)?;
        let declared = declared(table, listed);
        let key = key(&declared, listed, keys.get(&name).map_or(&[], Vec::as_slice));
        let reader =
            Selected::new(name.clone(), &declared, key, forms).map_err(|why| refused(&why))?;
        replace_columns(table, reader.expressions());
        special.insert(name, listed.iter().filter_map(special_kind).collect::<Vec<_>>());
        selected.push((reader, declared.iter().map(|it| it.sql_type(forms.mariadb)).collect()));
    }
    let catalog: Catalog = Arc::new(move |table| {
        special.get(&(table.database.clone(), table.name.clone())).cloned().unwrap_or_default()
    });
    Ok((selected, catalog))
}

/// With generated columns, which the binlog has too.
pub(super) fn declared(table: &Table, listed: &[catalog::Column]) -> Vec<Declared> {
    let mut declared: Vec<Declared> = listed.iter().map(|it| it.declared.clone()).collect();
    // The undeclared period of a system-versioned table.
    for Column { name, data_type, column_type, charset, .. } in table.columns.iter().cloned() {
        if declared.iter().all(|column| column.name != name) {
            declared.push(Declared { name, data_type, column_type, charset });
        }
    }
    declared
}

/// The primary key, or the unique key that the server uses in its place, in the key's order. `unique` has index and column.
fn key(
    declared: &[Declared],
    columns: &[catalog::Column],
    unique: &[(String, String)],
) -> Vec<usize> {
    let mut indexes: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, column) in unique {
        let position = declared.iter().position(|declared| declared.name == *column);
        indexes.entry((index != "PRIMARY", index)).or_default().extend(position);
    }
    let marked: Vec<usize> = (0..columns.len()).filter(|&at| columns[at].is_primary).collect();
    let is_it = |parts: &Vec<usize>| {
        parts.len() == marked.len() && parts.iter().all(|at| marked.contains(at))
    };
    let mut key = indexes.into_values().find(is_it).unwrap_or(marked);
    if !key.is_empty() && declared.len() > columns.len() {
        // The undeclared `row_end`.
        key.push(declared.len() - 1);
    }
    key
}

/// The columns by which the reader finds its next range stay, after the others.
pub(super) fn replace_columns(table: &mut Table, expressions: &[String]) {
    let unnamed = expressions.iter().map(|expression| Column {
        name: String::new(),
        data_type: String::new(),
        column_type: String::new(),
        charset: None,
        auto_increment: false,
        expression: expression.clone(),
    });
    table.columns.retain(|column| table.key.iter().any(|part| part.name == column.name));
    table.columns.splice(..0, unnamed);
    table.read_virtual_columns_as_shown();
}

/// As a row of [`crate::feed::sql::LIST`].
fn special_kind(column: &catalog::Column) -> Option<(String, String)> {
    let Declared { name, data_type, .. } = &column.declared;
    let kind = if column.generation.is_empty() { data_type.as_str() } else { "generated" };
    ["generated", "uuid", "inet4", "inet6"].contains(&kind).then(|| (name.clone(), kind.to_owned()))
}
