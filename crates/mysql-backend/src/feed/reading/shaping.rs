//! Applies a feed's [`Shape`] to the changes of the log, with each table's column types as of the change.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use plimsoll_mysql::changes::statement::is_dml;
use plimsoll_mysql::changes::{self, Change, Detail, Envelope, Line, Numbered, Table};
use plimsoll_node::explain::Code;
use serde::Serialize;

use crate::apply::sql::effect::{Ddl, DeclaredType, TableName};
use crate::feed::shape::{TableShape, Types};
use crate::feed::warning::NamedTable;
use crate::feed::{Definitions, Error, Shape, Warning, line};

/// Another agent, or a later attempt, may reach one.
pub(super) const NO_SERVER: Error =
    Error::Ended("no server answered the feed's query for a table's column types; retry");

/// A line with the optional fields.
#[derive(Serialize)]
struct Shaped<'a> {
    #[serde(flatten)]
    line: Line<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    types: Option<&'a Types>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ddl: Option<Description>,
}

#[derive(Serialize)]
struct Description {
    kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    database: Option<String>,
    tables: Vec<NamedTable>,
}

pub(super) struct Shaping {
    shape: Shape,
    definitions: Arc<Definitions>,
    /// Each table as it was last logged, since the last DDL.
    tables: HashMap<TableName, (Arc<Table>, Arc<TableShape>)>,
    /// The columns that the reader was warned about.
    reported: HashSet<(TableName, String)>,
}

impl Shaping {
    /// `None` if the shape changes nothing.
    pub fn new(shape: Shape, definitions: Arc<Definitions>) -> Option<Shaping> {
        let (tables, reported) = Default::default();
        (shape != Shape::default()).then_some(Shaping { shape, definitions, tables, reported })
    }

    /// Call at each DDL. A table map does not show that a BINARY(16) has become a UUID.
    pub fn forget(&mut self) {
        self.tables.clear();
    }

    pub fn line(
        &mut self,
        envelope: &Envelope,
        mut one: Numbered,
        mariadb: bool,
        warnings: &mut Vec<Warning>,
    ) -> Result<String, Error> {
        let (mut shape, mut ddl) = (None, None);
        match &mut one.change {
            Change::Row(row) => {
                let shape = shape.insert(self.table(&row.table, envelope, mariadb, warnings)?);
                row.before.iter_mut().chain(&mut row.after).for_each(|image| shape.apply(image));
                row.table = Arc::clone(&shape.table);
            }
            Change::Statement { database, text, event } => {
                ddl = (self.shape.describe_ddl && !is_dml(text, event)).then(|| {
                    let Ddl { kind, database, tables, .. } = Ddl::of(database, text, event);
                    Description {
                        kind,
                        database,
                        tables: tables.into_iter().map(Into::into).collect(),
                    }
                });
            }
        }
        let types = shape.as_ref().and_then(|shape| shape.types.as_ref());
        let line = Shaped { line: line::json(envelope, &one)?, types, ddl };
        Ok(serde_json::to_string(&line).expect("plain data, written to memory"))
    }

    fn table(
        &mut self,
        table: &Arc<Table>,
        envelope: &Envelope,
        mariadb: bool,
        warnings: &mut Vec<Warning>,
    ) -> Result<Arc<TableShape>, Error> {
        let name = (table.database.clone(), table.name.clone());
        if let Some((known, shape)) = self.tables.get_mut(&name)
            && known == table
        {
            // The next comparison is one of pointers.
            *known = Arc::clone(table);
            return Ok(Arc::clone(shape));
        }
        let mut types = Vec::new();
        if table.detail == Detail::Full {
            for column in &table.columns {
                let logged = column.sql_type();
                let is_open = mariadb
                    && (self.shape.convert_types || self.shape.column_types)
                    && matches!(&*logged, "binary(4)" | "binary(16)");
                let declared = is_open.then(|| self.declared(&name, &column.name, warnings));
                types.push(declared.transpose()?.flatten().map_or(logged, str::to_owned));
            }
        } else if self.shape.convert_types && mariadb
            || !self.shape.excluded.of(&name.0, &name.1).is_empty()
        {
            let what = format!(
                "a row of {} without column names (excluded columns and converted types need \
                 binlog_row_metadata=FULL; skip its transaction with the token {})",
                table.display(),
                envelope.token
            );
            return Err(Error::Changes {
                lsn: envelope.lsn,
                source: changes::Error::Unrepresentable { what },
            });
        }
        let shape = Arc::new(self.shape.of(table, types));
        self.tables.insert(name, (Arc::clone(table), Arc::clone(&shape)));
        Ok(shape)
    }

    /// The type of a column that MariaDB has logged as a binary string, if it is another one.
    fn declared(
        &mut self,
        table: &TableName,
        column: &str,
        warnings: &mut Vec<Warning>,
    ) -> Result<Option<&'static str>, Error> {
        Ok(match self.definitions.declared(table, column) {
            Some(DeclaredType::Uuid) => Some("uuid"),
            Some(DeclaredType::Inet4) => Some("inet4"),
            Some(DeclaredType::Inet6) => Some("inet6"),
            Some(_) => None,
            None if self.definitions.is_unreachable() => return Err(NO_SERVER),
            None => {
                if self.reported.insert((table.clone(), column.to_owned())) {
                    let message = format!(
                        "column {column} of {}.{} may have been a UUID or INET column, but its definition \
                         at this position is unknown. It is delivered as a binary string",
                        table.0, table.1
                    );
                    warnings.push(Warning::new(Code::FEED_COLUMN_TYPE, message, [table.clone()]));
                }
                None
            }
        })
    }
}
