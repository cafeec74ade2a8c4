//! The rows of a snapshot as lines of the feed (`schemas/change.md`).
//!
//! They form one transaction at the snapshot's LSN, from a `snapshot_start` line to a `snapshot_end` line.

mod columns;
pub mod export;

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use plimsoll_mysql::binlog::{Checksum, RowsEvent};
use plimsoll_mysql::changes::selected::{Forms, Selected};
use plimsoll_mysql::changes::{Change, Dialect, Numbered, Operation, Row, RowChange};
use plimsoll_mysql::server::{Family, Session};
use plimsoll_node::token::Token;
use serde::Serialize;
use serde_json::{Value, json};
use wal::Lsn;

use super::Tables;
use super::sql::Speaker;
use crate::snapshot::{Batch, Catalog, Error, Table, quoted};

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

impl Body<'_> {
    fn sql(sql: Vec<u8>, joins: bool) -> Self {
        let sql = match String::from_utf8(sql) {
            Ok(text) => json!(text),
            Err(bytes) => json!({ "base64": STANDARD.encode(bytes.as_bytes()) }),
        };
        Body::Sql { joins, sql }
    }
}

/// What a consumer has asked for.
pub struct Options {
    pub tables: Tables,
    pub sql: bool,
    pub convert_charsets: bool,
}

/// Makes the lines of one snapshot.
pub struct Lines {
    token: String,
    lsn: Lsn,
    timestamp: String,
    index: u64,
    selected: Vec<Selected>,
    dialect: Dialect,
    /// For SQL.
    speaker: Option<Speaker>,
    /// For SQL: the statements that create the databases and tables.
    definitions: Vec<Vec<u8>>,
}

impl Lines {
    /// Also returns the tables to read, with the expressions to select. `session` is at the snapshot's server.
    pub async fn prepare(
        session: &mut Session,
        catalog: Catalog,
        (token, lsn): (Token, Lsn),
        options: &Options,
    ) -> Result<(Lines, Vec<Table>), Error> {
        if session.value("SELECT @@binlog_row_metadata").await?.as_deref() != Some("FULL") {
            let why = "a snapshot needs binlog_row_metadata=FULL, or later changes would lack its column names";
            return Err(Error::Refused(why.to_owned()));
        }
        let Catalog { mut databases, mut tables, .. } = catalog;
        databases.retain(|database| options.tables.wants_database(&database.name));
        tables.retain(|table| options.tables.wants_name(&table.database, &table.name));
        if options.sql {
            // Without the routers' table in `plimsoll`.
            tables.retain(|table| databases.iter().any(|database| database.name == table.database));
        }
        let mariadb = session.family() == Family::Mariadb;
        let forms =
            Forms { mariadb, convert_charsets: options.convert_charsets, verbatim: options.sql };
        let (selected, special) = columns::select(session, &mut tables, forms).await?;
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
            token: token.to_string(),
            lsn,
            timestamp: token.timestamp.to_string(),
            index: 0,
            selected,
            dialect: Dialect { checksum: Checksum::None, mariadb },
            speaker: options.sql.then(|| Speaker::new(special, true)),
            definitions,
        };
        Ok((lines, tables))
    }

    fn write(&mut self, op: &'static str, body: Body<'_>, out: &mut Vec<u8>) {
        let (token, timestamp, last) = (&self.token, &self.timestamp, op == "snapshot_end");
        let line = Line {
            token,
            lsn: self.lsn,
            timestamp,
            index: self.index,
            last,
            op,
            snapshot: true,
            body,
        };
        serde_json::to_writer(&mut *out, &line).expect("plain data, written to memory");
        out.push(b'\n');
        self.index += 1;
    }

    fn mark(&mut self, op: &'static str, sql: &str, joins: bool) -> Vec<u8> {
        let body = match self.speaker {
            Some(_) => Body::sql(sql.into(), joins),
            None => Body::Json { table: None, before: (), after: None, key: Vec::new() },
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

    /// One line for each row.
    pub fn rows(&mut self, batch: Batch) -> Result<Vec<u8>, Error> {
        let (mut out, table) = (Vec::new(), Arc::clone(self.selected[batch.table].table()));
        let failed = |why: String| Error::Failed(format!("table {}: {why}", table.display()));
        for row in batch.rows {
            let row = self.selected[batch.table].row(row);
            let row =
                row.map_err(|column| failed(format!("column {column} has an invalid value")))?;
            let Some(speaker) = &mut self.speaker else {
                let name = Some(TableName { database: &table.database, name: &table.name });
                let key = table.key.iter().map(|&at| table.columns[at].name.as_str()).collect();
                self.write(
                    "insert",
                    Body::Json { table: name, before: (), after: Some(&row), key },
                    &mut out,
                );
                continue;
            };
            let change = Change::Row(RowChange {
                table: Arc::clone(&table),
                // The tables come in any order.
                flags: RowsEvent::NO_FOREIGN_KEY_CHECKS,
                operation: Operation::Insert,
                before: None,
                after: Some(row),
            });
            let said =
                speaker.say(&Numbered { change, index: self.index, last: false }, self.dialect);
            self.write(
                "sql",
                Body::sql(said.map_err(|why| failed(why.to_string()))?.sql, true),
                &mut out,
            );
        }
        Ok(out)
    }

    /// The line that completes the snapshot.
    pub fn end(&mut self) -> Vec<u8> {
        self.mark("snapshot_end", "SET foreign_key_checks=1;\n", true)
    }
}

/// `CREATE kind rest` as a statement that an interrupted script can run again.
fn if_not_exists(definition: &[u8]) -> Vec<u8> {
    let words: Vec<&[u8]> = definition.splitn(3, |byte| *byte == b' ').collect();
    let (create, rest) = words.split_at(words.len().min(2));
    [&create.join(&b' ')[..], b" IF NOT EXISTS ", &rest.concat(), b";\n"].concat()
}
