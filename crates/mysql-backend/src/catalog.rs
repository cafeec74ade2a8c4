//! Reads tables' columns from a server's `information_schema`. `verify` has its own queries, to stay independent.
//!
//! Rows are grouped here and not by the server, which compares names without regard to case.

use std::collections::BTreeMap;

use plimsoll_mysql::changes::selected::Declared;
use plimsoll_mysql::server::{Error, Row, Session, quote, text};

/// A database and a table.
pub type TableName = (String, String);

#[derive(Debug)]
pub struct Column {
    pub declared: Declared,
    /// It is in the primary key, or in the unique key that the server uses in its place.
    pub is_primary: bool,
    /// Such as `auto_increment` or `VIRTUAL GENERATED`.
    pub extra: String,
    /// A generated column's expression, `ROW START`, `ROW END`, or empty.
    pub generation: String,
}

/// The condition for one table. The server then opens no other.
pub fn only(database: &str, table: &str) -> String {
    format!("TABLE_SCHEMA={} AND TABLE_NAME={}", quote(database), quote(table))
}

/// One table's columns, in order. None if it does not exist.
pub async fn columns_of(
    session: &mut Session,
    database: &str,
    table: &str,
) -> Result<Vec<Declared>, Error> {
    let rows = session.rows(columns_sql(&only(database, table))).await?;
    Ok(rows.iter().map(|row| column(row).declared).collect())
}

/// The columns that meet the condition, in order.
pub async fn columns(
    session: &mut Session,
    condition: &str,
) -> Result<BTreeMap<TableName, Vec<Column>>, Error> {
    by_table(session, columns_sql(condition), column).await
}

/// Runs a query whose rows start with a table's database and name. It may open every table.
pub async fn by_table<T>(
    session: &mut Session,
    sql: String,
    read: fn(&Row) -> T,
) -> Result<BTreeMap<TableName, Vec<T>>, Error> {
    let rows = session.catalog_rows(sql).await?;
    let mut tables = BTreeMap::<_, Vec<_>>::new();
    for row in rows {
        tables.entry((text(&row, 0), text(&row, 1))).or_default().push(read(&row));
    }
    Ok(tables)
}

fn columns_sql(condition: &str) -> String {
    format!(
        "SELECT TABLE_SCHEMA,TABLE_NAME,COLUMN_NAME,LOWER(DATA_TYPE),COLUMN_TYPE,CHARACTER_SET_NAME,COLUMN_KEY,EXTRA,\
         GENERATION_EXPRESSION FROM information_schema.COLUMNS WHERE {condition} ORDER BY ORDINAL_POSITION"
    )
}

fn column(row: &Row) -> Column {
    let [name, data_type, column_type, charset, key, extra, generation] =
        std::array::from_fn(|at| text(row, at + 2));
    let charset = Some(charset).filter(|name| !name.is_empty());
    let declared = Declared { name, data_type, column_type, charset };
    Column { declared, is_primary: key == "PRI", extra, generation }
}
