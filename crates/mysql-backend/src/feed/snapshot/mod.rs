//! The rows of a snapshot as lines of the feed (`schemas/change.md`).
//!
//! They form one transaction at the snapshot's LSN, from a `snapshot_start` line to a `snapshot_end` line. A resumable
//! snapshot is divided by `snapshot_checkpoint` lines, and may continue at a later LSN after a [`CatchUp`].

mod catch_up;
mod columns;
mod cursor;
pub mod export;
mod options;

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use plimsoll_mysql::binlog::{Checksum, RowsEvent};
use plimsoll_mysql::changes::selected::{Forms, Selected};
use plimsoll_mysql::changes::{Change, Dialect, Numbered, Operation, Row, RowChange};
use plimsoll_mysql::server::{Flavor, Session};
use plimsoll_node::token::Token;
use serde::Serialize;
use serde_json::{Value, json};
use wal::Lsn;

pub use self::catch_up::CatchUp;
pub use self::cursor::Cursor;
pub use self::options::Options;
use super::Warning;
use super::shape::{TableShape, Types};
use super::sql::SqlEncoder;
use crate::snapshot::{Batch, Catalog, Error, Storage, Table, quoted};
use crate::table_sql::key::Key;

/// A line; `schemas/change.schema.json`.
#[derive(Serialize)]
struct Line<'a> {
    token: &'a str,
    lsn: Lsn,
    timestamp: &'a str,
    index: u64,
    last: bool,
    op: &'static str,
    snapshot: bool,
    #[serde(flatten)]
    body: Body<'a>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Body<'a> {
    Json {
        table: Option<TableName<'a>>,
        before: (),
        after: Option<&'a Row>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        key: Vec<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        types: Option<&'a Types>,
    },
    Sql {
        joins: bool,
        sql: Value,
    },
}

#[derive(Serialize)]
struct TableName<'a> {
    database: &'a str,
    name: &'a str,
}

impl<'a> Body<'a> {
    fn row(shape: &'a TableShape, after: Option<&'a Row>) -> Self {
        let table = &shape.table;
        Body::Json {
            table: Some(TableName { database: &table.database, name: &table.name }),
            before: (),
            after,
            key: table.key.iter().map(|&at| table.columns[at].name.as_str()).collect(),
            types: shape.types.as_ref(),
        }
    }

    fn sql(sql: Vec<u8>, joins: bool) -> Self {
        let sql = match String::from_utf8(sql) {
            Ok(text) => json!(text),
            Err(bytes) => json!({ "base64": STANDARD.encode(bytes.as_bytes()) }),
        };
        Body::Sql { joins, sql }
    }
}

/// Makes the lines of one snapshot.
pub struct Lines {
    position: Token,
    /// The text of `position`. In a resumable snapshot, with the cursor of the last checkpoint.
    token: String,
    lsn: Lsn,
    timestamp: String,
    index: u64,
    tables: Vec<Arc<Reader>>,
    dialect: Dialect,
    /// After the last row, if the snapshot is resumable.
    cursor: Option<Cursor>,
    /// For the next line.
    pub warnings: Vec<Warning>,
    /// For SQL.
    encoder: Option<SqlEncoder>,
    /// For SQL: the statements that create the databases and tables.
    definitions: Vec<Vec<u8>>,
}

struct Reader {
    selected: Selected,
    shape: TableShape,
    /// A cursor can point into it: it is read in the order of a key that the agent can compare by itself.
    has_integer_key: bool,
}

impl Lines {
    /// Also returns the tables to read, with the expressions to select. `session` is at the snapshot's server.
    /// With a `cursor` the snapshot is resumable, and the tables are those from there on, in order.
    pub async fn prepare(
        session: &mut Session,
        catalog: Catalog,
        (token, lsn): (Token, Lsn),
        options: &Options,
        cursor: Option<Cursor>,
    ) -> Result<(Lines, Vec<Table>), Error> {
        if !session.is_external() && !export::logs_column_names(session).await? {
            let why = "a snapshot needs binlog_row_metadata=FULL, or later changes would lack its column names";
            return Err(Error::Refused(why.to_owned()));
        }
        let Catalog { mut databases, mut tables, .. } = catalog;
        databases.retain(|database| options.tables.wants_database(&database.name));
        tables.retain(|table| options.tables.wants_name(&table.database, &table.name));
        if let Some(cursor) = &cursor {
            let (added, first) = (options.snapshot_tables(Some(cursor)), &cursor.table);
            tables.retain(|table| added.wants_name(&table.database, &table.name));
            tables.retain(|table| (&table.database, &table.name) >= (&first.0, &first.1));
            tables.sort_by(|a, b| (&a.database, &a.name).cmp(&(&b.database, &b.name)));
        }
        if options.sql {
            // Without the routers' table in `plimsoll`.
            tables.retain(|table| databases.iter().any(|database| database.name == table.database));
        }
        let mariadb = session.flavor() == Flavor::Mariadb;
        let forms =
            Forms { mariadb, convert_charsets: options.convert_charsets, verbatim: options.sql };
        let (selected, special) = columns::select(session, &mut tables, forms).await?;
        // An update that moves a row across the cursor must have all its values.
        let image = session.value("SELECT @@GLOBAL.binlog_row_image").await?;
        let reader = |((selected, types), table): ((Selected, Vec<String>), &Table)| {
            let is_integer = |at: &usize| types[*at].trim_end_matches(" unsigned").ends_with("int");
            let is_ordered = table.storage == Storage::Transactional && !table.key.is_empty();
            let is_comparable = selected.table().key.iter().all(is_integer);
            let shape = options.shape.of(selected.table(), types);
            let has_integer_key = is_ordered
                && is_comparable
                && shape.table.key.len() == table.key.len()
                && image.as_deref() == Some("FULL");
            Arc::new(Reader { selected, shape, has_integer_key })
        };
        let readers = selected.into_iter().zip(&tables).map(reader).collect();
        let mut definitions = Vec::new();
        if options.sql {
            definitions.push(b"SET foreign_key_checks=0;\n".to_vec());
            definitions
                .extend(databases.iter().map(|database| if_not_exists(&database.definition.0)));
            definitions.extend(tables.iter().map(|table| {
                let select = format!("USE {};\n", quoted(&table.database));
                [select.into_bytes(), if_not_exists(&table.definition.0)].concat()
            }));
        }
        let lines = Lines {
            position: token,
            token: cursor.as_ref().map_or_else(|| token.to_string(), |cursor| cursor.token(&token)),
            lsn,
            timestamp: token.timestamp.to_string(),
            index: 0,
            tables: readers,
            cursor,
            warnings: Vec::new(),
            dialect: Dialect { checksum: Checksum::None, mariadb },
            encoder: options.sql.then(|| SqlEncoder::new(special, true)),
            definitions,
        };
        Ok((lines, tables))
    }

    fn write(&mut self, op: &'static str, body: Body<'_>, out: &mut Vec<u8>) {
        let (token, timestamp) = (&self.token, &self.timestamp);
        let last = matches!(op, "snapshot_end" | "snapshot_checkpoint");
        let line = Line {
            token,
            lsn: self.lsn,
            timestamp,
            index: self.index,
            last,
            op,
            snapshot: true,
            body,
            warnings: std::mem::take(&mut self.warnings),
        };
        serde_json::to_writer(&mut *out, &line).expect("plain data, written to memory");
        out.push(b'\n');
        self.index += 1;
    }

    fn mark(&mut self, op: &'static str, sql: &str, joins: bool) -> Vec<u8> {
        let body = match self.encoder {
            Some(_) => Body::sql(sql.into(), joins),
            None => {
                Body::Json { table: None, before: (), after: None, key: Vec::new(), types: None }
            }
        };
        let mut out = Vec::new();
        self.write(op, body, &mut out);
        out
    }

    /// The lines before the rows.
    pub fn start(&mut self) -> Vec<u8> {
        let mut out = self.mark("snapshot_start", "", false);
        for definition in std::mem::take(&mut self.definitions) {
            self.write("sql", Body::sql(definition, false), &mut out);
        }
        out
    }

    /// In a resumable snapshot, the line before a table's rows, and the key after which they are read.
    pub fn start_table(&mut self, number: usize) -> (Vec<u8>, Option<Key>) {
        let reader = Arc::clone(&self.tables[number]);
        let (table, mut out) = (&reader.shape.table, Vec::new());
        let Some(cursor) = &mut self.cursor else { return (out, None) };
        let name = (table.database.clone(), table.name.clone());
        if cursor.table != name || !reader.has_integer_key || cursor.key.len() != table.key.len() {
            (cursor.table, cursor.key) = (name, Vec::new());
        }
        let key: Key = cursor.key.iter().map(i128::to_string).collect();
        let last = reader.selected.integers(table.key.iter().copied().zip(cursor.key.clone()));
        let last = (!key.is_empty()).then_some(&last);
        self.write("snapshot_table", Body::row(&reader.shape, last), &mut out);
        (out, Some(key).filter(|key| !key.is_empty()))
    }

    /// The line that ends a part of a resumable snapshot, once its rows are known to be right. `next` is the first table
    /// that is not complete.
    pub fn checkpoint(&mut self, next: usize) -> Vec<u8> {
        let (Some(cursor), Some(reader)) = (&mut self.cursor, self.tables.get(next)) else {
            return Vec::new();
        };
        let name = (reader.shape.table.database.clone(), reader.shape.table.name.clone());
        if cursor.table != name {
            (cursor.table, cursor.key) = (name, Vec::new());
        }
        self.token = cursor.token(&self.position);
        self.mark("snapshot_checkpoint", "", true)
    }

    /// One line for each row.
    pub fn rows(&mut self, batch: Batch) -> Result<Vec<u8>, Error> {
        let (mut out, reader) = (Vec::new(), Arc::clone(&self.tables[batch.table]));
        let (table, count) = (reader.selected.table(), batch.rows.len());
        let failed = |why: String| Error::Failed(format!("table {}: {why}", table.display()));
        for (number, row) in (1..).zip(batch.rows) {
            let row = reader.selected.row(row);
            let mut row =
                row.map_err(|column| failed(format!("column {column} has an invalid value")))?;
            if let Some(cursor) =
                self.cursor.as_mut().filter(|_| reader.has_integer_key && number == count)
            {
                cursor.key = catch_up::key_of(&table.key, &[Some(&row)]).unwrap_or_default();
            }
            let Some(encoder) = &mut self.encoder else {
                reader.shape.apply(&mut row);
                self.write("insert", Body::row(&reader.shape, Some(&row)), &mut out);
                continue;
            };
            let change = Change::Row(RowChange {
                table: Arc::clone(table),
                // The tables come in any order.
                flags: RowsEvent::NO_FOREIGN_KEY_CHECKS,
                operation: Operation::Insert,
                before: None,
                after: Some(row),
            });
            let encoded =
                encoder.encode(&Numbered { change, index: self.index, last: false }, self.dialect);
            self.write(
                "sql",
                Body::sql(encoded.map_err(|why| failed(why.to_string()))?.sql, true),
                &mut out,
            );
        }
        Ok(out)
    }

    /// The line that completes the snapshot.
    pub fn end(&mut self) -> Vec<u8> {
        self.token = self.position.to_string();
        self.mark("snapshot_end", "SET foreign_key_checks=1;\n", true)
    }
}

/// `CREATE kind rest` as a statement that an interrupted script can run again.
fn if_not_exists(definition: &[u8]) -> Vec<u8> {
    let words: Vec<&[u8]> = definition.splitn(3, |byte| *byte == b' ').collect();
    let (create, rest) = words.split_at(words.len().min(2));
    [&create.join(&b' ')[..], b" IF NOT EXISTS ", &rest.concat(), b";\n"].concat()
}
