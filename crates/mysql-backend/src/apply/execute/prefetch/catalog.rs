//! The replica's own index definitions. Row events name neither indexes nor, by default, columns.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use plimsoll_mysql::changes::selected::Declared;
use plimsoll_mysql::server::{self, Row, Session, text};
use plimsoll_mysql::sql::quoted;

use crate::catalog;

/// Tables remembered (I14). All are forgotten when there are more.
const TABLES_MAX: usize = 4096;

/// A column of an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyColumn {
    /// Its position in the table and in row images, from 0.
    pub position: usize,
    /// Its name, quoted.
    pub name: String,
    pub unsigned: bool,
    /// Of a character column.
    pub charset: Option<String>,
}

/// A B-tree index of an InnoDB table.
#[derive(Debug)]
pub struct Index {
    /// `db.table FORCE INDEX (name)`, quoted.
    pub source: String,
    /// The columns that identify one entry: the index's own and, unless it is unique, the primary key's.
    pub columns: Vec<KeyColumn>,
    pub unique: bool,
    /// The rows are stored in it.
    pub primary: bool,
    /// A lookup failed or examined too many rows, so the index is left out until it is loaded again.
    pub failed: AtomicBool,
}

/// A table's indexes; none if the table is missing or not InnoDB, whose reads alone take no locks.
pub type Indexes = Arc<[Arc<Index>]>;

/// Indexes by database and table.
#[derive(Default)]
pub struct Catalog(HashMap<(String, String), Indexes>);

impl Catalog {
    /// The indexes of a table, from the server unless they are known.
    pub async fn indexes(
        &mut self,
        session: &mut Session,
        database: &str,
        table: &str,
    ) -> Result<Indexes, server::Error> {
        let name = (database.to_owned(), table.to_owned());
        if let Some(known) = self.0.get(&name) {
            return Ok(Arc::clone(known));
        }
        if self.0.len() >= TABLES_MAX {
            self.0.clear();
        }
        let indexes = load(session, database, table).await?;
        self.0.insert(name, Arc::clone(&indexes));
        Ok(indexes)
    }
}

async fn load(
    session: &mut Session,
    database: &str,
    table: &str,
) -> Result<Indexes, server::Error> {
    let filter = format!("WHERE {}", catalog::only(database, table));
    let engine = session.value(format!("SELECT ENGINE FROM information_schema.TABLES {filter}"));
    if engine.await?.as_deref() != Some("InnoDB") {
        return Ok(Indexes::default());
    }
    let columns = catalog::columns_of(session, database, table).await?;
    let parts = format!(
        "SELECT INDEX_NAME, NON_UNIQUE, COLUMN_NAME FROM information_schema.STATISTICS {filter} \
         AND INDEX_TYPE = 'BTREE' ORDER BY INDEX_NAME, SEQ_IN_INDEX"
    );
    let parts = session.rows(parts).await?;
    Ok(indexes(&format!("{}.{}", quoted(database), quoted(table)), &columns, &parts))
}

/// The indexes in which a row's entry can be looked up, from the columns and the rows of the query above.
pub fn indexes(table: &str, columns: &[Declared], parts: &[Row]) -> Indexes {
    // `None` for an expression or a hidden column.
    let column = |part: &Row| {
        let position = columns.iter().position(|column| column.name == text(part, 2))?;
        let column = &columns[position];
        let is_word = |name: &String| name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        Some(KeyColumn {
            position,
            name: quoted(&column.name),
            unsigned: column.data_type.ends_with("int") && column.column_type.contains(" unsigned"),
            charset: column.charset.clone().filter(is_word),
        })
    };
    let primary_key: Vec<&Row> = parts.iter().filter(|part| text(part, 0) == "PRIMARY").collect();
    let index = |own: &[Row]| {
        let (name, unique) = (text(&own[0], 0), text(&own[0], 1) == "0");
        let mut columns: Vec<KeyColumn> = own.iter().map(column).collect::<Option<_>>()?;
        if !unique {
            primary_key.first()?;
            for part in &primary_key {
                let column = column(part)?;
                if !columns.contains(&column) {
                    columns.push(column);
                }
            }
        }
        let source = format!("{table} FORCE INDEX ({})", quoted(&name));
        let (primary, failed) =
            (name == "PRIMARY" || primary_key.is_empty(), AtomicBool::new(false));
        Some(Arc::new(Index { source, columns, unique, primary, failed }))
    };
    parts.chunk_by(|one, other| one.first() == other.first()).filter_map(index).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn rows(rows: &[[&str; 3]]) -> Vec<Row> {
        let cell = |text: &str| Some(text.as_bytes().to_vec()).filter(|bytes| !bytes.is_empty());
        rows.iter().map(|row| row.map(cell).to_vec()).collect()
    }

    /// Indexes of a table with the columns `id` (unsigned), `k` and `a`b` (latin1).
    pub fn sample(parts: &[[&str; 3]]) -> Indexes {
        let column = |(name, column_type, charset): (&str, &str, Option<&str>)| Declared {
            name: name.to_owned(),
            data_type: column_type.replace(" unsigned", ""),
            column_type: column_type.to_owned(),
            charset: charset.map(str::to_owned),
        };
        let all =
            [("id", "int unsigned", None), ("k", "int", None), ("a`b", "text", Some("latin1"))];
        indexes("t", &all.map(column), &rows(parts))
    }

    fn described(parts: &[[&str; 3]]) -> Vec<String> {
        let describe = |index: &Arc<Index>| {
            let names: Vec<&str> = index.columns.iter().map(|column| &*column.name).collect();
            format!("{} {}", index.source, names.join(","))
        };
        sample(parts).iter().map(describe).collect()
    }

    #[test]
    fn a_lookup_names_one_entry_or_the_index_is_left_out() {
        let secondary = [["expr", "1", ""], ["k", "1", "k"], ["u`", "0", "a`b"]];
        assert_eq!(described(&secondary), ["t FORCE INDEX (`u```) `a``b`"]);
        let primary = [["PRIMARY", "0", "id"], ["PRIMARY", "0", "k"]];
        assert_eq!(
            described(&[&primary[..], &secondary].concat()),
            [
                "t FORCE INDEX (`PRIMARY`) `id`,`k`",
                "t FORCE INDEX (`k`) `k`,`id`",
                "t FORCE INDEX (`u```) `a``b`"
            ]
        );
    }
}
