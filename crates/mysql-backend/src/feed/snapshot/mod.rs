//! The rows of a snapshot as lines of the feed (`schemas/change.md`).
//!
//! They form one transaction at the snapshot's LSN, from a `snapshot_start` line to a `snapshot_end` line. A resumable
//! snapshot is divided by `snapshot_checkpoint` lines, and may continue at a later LSN after a [`CatchUp`].

mod columns;
mod rewind;
pub mod export;
mod options;

use std::io::{self, Write};
use std::sync::Arc;

use plimsoll_mysql::binlog::{Checksum, RowsEvent};
use plimsoll_mysql::changes::line::{Opening, field};
use plimsoll_mysql::changes::selected::{Forms, Selected};
use plimsoll_mysql::changes::{Change, Dialect, Numbered, Operation, Row, RowChange};
use plimsoll_mysql::server::{Flavor, Session};
use plimsoll_node::token::Token;
use serde::Serialize;
use wal::Lsn;

pub use self::options::Options;
pub use super::catch_up::CatchUp;
pub use super::cursor::Cursor;
use super::described::Known;
use super::shape::TableShape;
use super::sql::SqlEncoder;
use super::{Masks, Warning, line};
use crate::schema::{self, Context, read_definition};
use crate::snapshot::{Batch, Catalog, Error, Storage, Table, quoted};
use crate::table_sql::key::Key;

/// A guess at a line's size without its values.
const LINE_BYTES: usize = 256;

/// What a snapshot's lines begin with.
#[derive(Serialize)]
struct Position<'a> {
    token: &'a str,
    lsn: Lsn,
    timestamp: &'a str,
}

enum Body<'a> {
    Empty,
    Row(&'a TableShape, Option<&'a Row>),
    Sql { sql: Vec<u8>, joins: bool },
}

impl Body<'_> {
    fn write(self, out: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Body::Empty => out.write_all(b",\"table\":null,\"before\":null,\"after\":null"),
            Body::Row(shape, after) => shape.write(None, after, out),
            Body::Sql { sql, joins } => {
                field("joins", &joins, out)?;
                field("sql", &line::sql_value(&sql), out)
            }
        }
    }
}

fn opening(token: &str, lsn: Lsn, position: &Token) -> Opening {
    Opening::new(&Position { token, lsn, timestamp: &position.timestamp.to_string() })
}

/// Makes the lines of one snapshot.
pub struct Lines {
    position: Token,
    /// With the text of `position`. In a resumable snapshot, that has the cursor of the last checkpoint.
    opening: Opening,
    lsn: Lsn,
    index: u64,
    tables: Vec<Arc<Reader>>,
    dialect: Dialect,
    /// After the last row, if the snapshot is resumable.
    cursor: Option<Cursor>,
    /// For the next line.
    pub warnings: Vec<Warning>,
    /// From [`Options::cascades`].
    pub cascades: Vec<u8>,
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
        check_masks(&options.shape.masks, &tables, mariadb).map_err(Error::Refused)?;
        let forms = Forms {
            mariadb,
            convert_charsets: options.shape.convert_charsets,
            verbatim: options.sql,
        };
        let (selected, special) = columns::select(session, &mut tables, forms).await?;
        // An update that moves a row across the cursor must have all its values.
        let image = session.value("SELECT @@GLOBAL.binlog_row_image").await?;
        let reader = |((selected, types), table): ((Selected, Vec<String>), &Table)| {
            let is_integer = |at: &usize| types[*at].trim_end_matches(" unsigned").ends_with("int");
            let is_ordered = table.storage == Storage::Transactional && !table.key.is_empty();
            let is_comparable = selected.table().key.iter().all(is_integer);
            let declared =
                options.shape.describe_tables.then(|| declared(table, mariadb)).flatten();
            let known = Known { mariadb, declared: declared.as_ref() };
            let shape = options.shape.of(selected.table(), types, known);
            let has_integer_key = is_ordered
                && is_comparable
                && shape.table.key.len() == table.key.len()
                && shape.shows_key()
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
            opening: opening(
                &cursor.as_ref().map_or_else(|| token.to_string(), |it| it.token(&token)),
                lsn,
                &token,
            ),
            lsn,
            index: 0,
            tables: readers,
            cursor,
            warnings: Vec::new(),
            cascades: Vec::new(),
            dialect: Dialect { checksum: Checksum::None, mariadb, is_5_7: false },
            encoder: options.sql.then(|| SqlEncoder::new(special, true)),
            definitions,
        };
        Ok((lines, tables))
    }

    fn write(&mut self, op: &'static str, body: Body<'_>, out: &mut Vec<u8>) {
        let last = matches!(op, "snapshot_end" | "snapshot_checkpoint");
        let written = self.opening.write((self.index, last), op, out).and_then(|()| {
            out.extend_from_slice(b",\"snapshot\":true");
            body.write(out)?;
            if self.warnings.is_empty() {
                Ok(())
            } else {
                field("warnings", &std::mem::take(&mut self.warnings), out)
            }
        });
        written.expect("plain data, written to memory");
        out.extend_from_slice(b"}\n");
        self.index += 1;
    }

    fn mark(&mut self, op: &'static str, sql: &str, joins: bool) -> Vec<u8> {
        let body = match self.encoder {
            Some(_) => Body::Sql { sql: sql.into(), joins },
            None => Body::Empty,
        };
        let mut out = Vec::new();
        self.write(op, body, &mut out);
        out
    }

    /// The lines before the rows.
    pub fn start(&mut self) -> Vec<u8> {
        let mut out = std::mem::take(&mut self.cascades);
        out.extend(self.mark("snapshot_start", "", false));
        for definition in std::mem::take(&mut self.definitions) {
            self.write("sql", Body::Sql { sql: definition, joins: false }, &mut out);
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
        self.write("snapshot_table", Body::Row(&reader.shape, last), &mut out);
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
        self.opening = opening(&cursor.token(&self.position), self.lsn, &self.position);
        self.mark("snapshot_checkpoint", "", true)
    }

    /// One line for each row.
    pub fn rows(&mut self, batch: Batch) -> Result<Vec<u8>, Error> {
        let reader = Arc::clone(&self.tables[batch.table]);
        let (table, count) = (reader.selected.table(), batch.rows.len());
        let mut out = Vec::with_capacity(2 * batch.rows.bytes() + count * LINE_BYTES);
        let failed = |why: String| Error::Failed(format!("table {}: {why}", table.display()));
        for (number, row) in (1..).zip(batch.rows.iter()) {
            let row = reader.selected.row(row);
            let mut row =
                row.map_err(|column| failed(format!("column {column} has an invalid value")))?;
            if let Some(cursor) =
                self.cursor.as_mut().filter(|_| reader.has_integer_key && number == count)
            {
                cursor.key = super::catch_up::key_of(&table.key, &[Some(&row)]).unwrap_or_default();
            }
            let Some(encoder) = &mut self.encoder else {
                reader.shape.apply(&mut row);
                self.write("insert", Body::Row(&reader.shape, Some(&row)), &mut out);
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
                Body::Sql { sql: encoded.map_err(|why| failed(why.to_string()))?.sql, joins: true },
                &mut out,
            );
        }
        Ok(out)
    }

    /// The line that completes the snapshot.
    pub fn end(&mut self) -> Vec<u8> {
        self.opening = opening(&self.position.to_string(), self.lsn, &self.position);
        self.mark("snapshot_end", "SET foreign_key_checks=1;\n", true)
    }
}

/// Before any row is sent, as the feed after the snapshot would do.
fn check_masks(masks: &Masks, tables: &[Table], mariadb: bool) -> Result<(), String> {
    let context = Context { mariadb, ..Context::default() };
    tables.iter().filter(|_| !masks.is_empty()).try_for_each(|table| {
        let name = context.table_name(&table.database, &table.name);
        masks.check_definition(&context, &name, &table.definition.0)
    })
}

fn declared(table: &Table, mariadb: bool) -> Option<schema::Table> {
    let context = Context { mariadb, ..Context::default() };
    let name = context.table_name(&table.database, &table.name);
    read_definition(&context, name, &table.definition.0).ok()
}

/// `CREATE kind rest` as a statement that an interrupted script can run again.
fn if_not_exists(definition: &[u8]) -> Vec<u8> {
    let words: Vec<&[u8]> = definition.splitn(3, |byte| *byte == b' ').collect();
    let (create, rest) = words.split_at(words.len().min(2));
    [&create.join(&b' ')[..], b" IF NOT EXISTS ", &rest.concat(), b";\n"].concat()
}
