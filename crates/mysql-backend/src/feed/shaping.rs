//! Applies a feed's [`Shape`] to the changes of the log, with each table's column types as of the change.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use plimsoll_mysql::changes::{self, Detail, Envelope, Table};
use plimsoll_node::explain::Code;

use super::described::Known;
use super::exposure::Exposure;
use super::shape::TableShape;
use super::{Definitions, Error, Shape, Warning};
use crate::catalog::TableName;
use crate::schema::Kind;

/// Another agent, or a later attempt, may reach one.
pub(super) const NO_SERVER: Error =
    Error::Ended("no server answered the feed's query for a table's column types; retry");
/// A table that the server has opened again is decoded again.
const TABLES_MAX: usize = 8192;

pub(super) struct Shaping {
    pub shape: Shape,
    pub exposure: Exposure,
    definitions: Arc<Definitions>,
    /// By the address of each decoded table, which is kept alive here.
    tables: HashMap<usize, (Arc<Table>, Arc<TableShape>)>,
    /// The columns that the reader was warned about.
    reported: HashSet<(TableName, String)>,
}

impl Shaping {
    pub fn new(shape: Shape, definitions: Arc<Definitions>) -> Shaping {
        let exposure = Exposure::new(shape.masks.clone(), Arc::clone(&definitions));
        Shaping { shape, exposure, definitions, tables: HashMap::new(), reported: HashSet::new() }
    }

    pub fn forget(&mut self) {
        self.tables.clear();
    }

    pub fn table(
        &mut self,
        table: &Arc<Table>,
        envelope: &Envelope,
        mariadb: bool,
        warnings: &mut Vec<Warning>,
    ) -> Result<Arc<TableShape>, Error> {
        let address = Arc::as_ptr(table).addr();
        if let Some((_, shape)) = self.tables.get(&address) {
            return Ok(Arc::clone(shape));
        }
        self.exposure.check_rows(table, envelope.lsn)?;
        let (name, mut types) = ((table.database.clone(), table.name.clone()), Vec::new());
        let (describes, mut declared) = (self.shape.describe_tables, None);
        if table.detail == Detail::Full {
            if describes {
                declared = self.definitions.exact(table);
                if declared.is_none() && self.definitions.is_unreachable() {
                    return Err(NO_SERVER);
                }
            }
            for column in &table.columns {
                let logged = column.sql_type();
                let is_open = mariadb
                    && (self.shape.convert_types || self.shape.column_types || describes)
                    && matches!(&*logged, "binary(4)" | "binary(16)");
                let declared = is_open.then(|| self.declared(&name, &column.name, warnings));
                types.push(declared.transpose()?.flatten().map_or(logged, str::to_owned));
            }
        } else if !self.shape.masks.patterns(&name.0, &name.1).is_empty() {
            let what = format!(
                "a row of {} without column names, from which no column can be excluded or hashed (skip its transaction \
                 with the token {})",
                table.display(),
                envelope.token
            );
            let source = changes::Error::Unrepresentable { what };
            return Err(Error::Changes { lsn: envelope.lsn, source });
        }
        if self.tables.len() >= TABLES_MAX {
            self.forget();
        }
        let known = Known { mariadb, declared: declared.as_ref() };
        let shape = Arc::new(self.shape.of(table, types, known));
        self.tables.insert(address, (Arc::clone(table), Arc::clone(&shape)));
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
            Some(Kind::Uuid) => Some("uuid"),
            Some(Kind::Inet4) => Some("inet4"),
            Some(Kind::Inet6) => Some("inet6"),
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
