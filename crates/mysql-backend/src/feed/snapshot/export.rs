//! A snapshot for a replica of another engine, whose rows must have the values that the binlog would give.

use std::collections::HashSet;

use plimsoll_mysql::changes::selected::{Forms, Selected};
use plimsoll_mysql::server::{self, Flavor, Row, Session, text, version};
use serde::{Deserialize, Serialize};
use wal::{Lsn, Timestamp};

use super::columns;
use crate::feed::labels;
use crate::snapshot::{Catalog, Error, SYSTEM_DATABASES, Table};
use crate::table_sql::key::{Key, KeyColumn};

pub use crate::schema::{Export, ExportedTable};

/// Settings without which each change would need a new copy of its table.
pub const REQUIRED: [(&str, &str); 2] = [("binlog_format", "ROW"), ("binlog_row_image", "FULL")];

/// MySQL 5.7 and MariaDB 10.4 lack the variable.
/// Empty if this version lacks the variable.
async fn variable(session: &mut Session, name: &str) -> Result<String, server::Error> {
    Ok(text(&session.row(format!("SHOW GLOBAL VARIABLES LIKE '{name}'")).await?, 1))
}

/// The tables whose rows are wanted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    /// Indices into [`Export::tables`].
    pub tables: Vec<usize>,
    /// Bytes of rows per second, before compression.
    pub max_rate: Option<u64>,
    /// Only for one table of a copy: read it from here on, and confirm each range of rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Cursor>,
}

/// Where a table that is read in ranges goes on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The primary key that `after` belongs to. With another one, the table is read from its start.
    pub key: Vec<KeyColumn>,
    /// `None`: at the first row.
    pub after: Option<Key>,
}

/// `triggers` have their table's database and name in the second and third column.
async fn tables(
    session: &mut Session,
    catalog: &Catalog,
    triggers: &[Row],
) -> Result<Vec<ExportedTable>, Error> {
    let triggered: HashSet<_> = triggers.iter().map(|row| (text(row, 1), text(row, 2))).collect();
    let theirs = format!("TABLE_SCHEMA NOT IN {SYSTEM_DATABASES}");
    let listed = crate::catalog::columns(session, &theirs).await?;
    let mut tables = Vec::new();
    for table in &catalog.tables {
        let name = (table.database.clone(), table.name.clone());
        let labels = labels::read(session, (&name.0, &name.1), &table.definition.0).await?;
        tables.push(ExportedTable {
            columns: columns::declared(table, listed.get(&name).map_or(&[], Vec::as_slice)),
            has_triggers: triggered.contains(&name),
            database: name.0,
            name: name.1,
            definition: table.definition.clone(),
            labels,
            storage: table.storage.clone(),
            bytes: table.bytes,
            changing: false,
        });
    }
    Ok(tables)
}

impl Export {
    /// `session` is at the snapshot's server.
    pub async fn describe(
        session: &mut Session,
        catalog: &Catalog,
        (lsn, timestamp): (Lsn, Timestamp),
    ) -> Result<Export, Error> {
        let mut missing_settings = Vec::new();
        for (name, value) in REQUIRED {
            if session.value(format!("SELECT @@GLOBAL.{name}")).await?.as_deref() != Some(value) {
                missing_settings.push(format!("SET GLOBAL {name}={value}"));
            }
        }
        let programs = format!(
            "SELECT 'TRIGGER',EVENT_OBJECT_SCHEMA,EVENT_OBJECT_TABLE,UPPER(ACTION_STATEMENT) LIKE '%SAVEPOINT%' \
             FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA NOT IN {SYSTEM_DATABASES}"
        );
        let triggers = session.rows(programs).await?;
        let programs = format!(
            "SELECT ROUTINE_TYPE,ROUTINE_SCHEMA,ROUTINE_NAME,UPPER(ROUTINE_DEFINITION) LIKE '%SAVEPOINT%' \
             FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA NOT IN {SYSTEM_DATABASES}"
        );
        let routines = session.rows(programs).await?;
        let tables = Box::pin(tables(session, catalog, &triggers)).await?;
        let settings =
            "SELECT @@lower_case_table_names,@@GLOBAL.default_storage_engine,@@system_time_zone";
        let settings = session.row(settings).await?;
        let views = format!(
            "SELECT TABLE_SCHEMA,TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE='VIEW' \
             AND TABLE_SCHEMA NOT IN {SYSTEM_DATABASES}"
        );
        let views = session.rows(views).await?;
        let (major, minor, patch) = version::numbers(session.version()).unwrap_or_default();
        let functions = routines.iter().filter(|row| text(row, 0) != "PROCEDURE");
        let databases = catalog.databases.iter();
        Ok(Export {
            lsn,
            timestamp,
            mariadb: session.flavor() == Flavor::Mariadb,
            lower_case_names: text(&settings, 0) != "0",
            version: major * 10_000 + minor * 100 + patch,
            default_engine: text(&settings, 1),
            system_time_zone: text(&settings, 2),
            views: views.iter().map(|row| (text(row, 0), text(row, 1))).collect(),
            databases: databases.map(|one| (one.name.clone(), one.collation.clone())).collect(),
            tables,
            functions: functions.map(|row| text(row, 2)).collect(),
            routines: routines
                .iter()
                .map(|row| format!("{}.{}", text(row, 1), text(row, 2)))
                .collect(),
            programs_set_savepoints: triggers
                .iter()
                .chain(&routines)
                .any(|row| text(row, 3) == "1"),
            missing_settings,
            lacks_row_metadata: variable(session, "binlog_row_metadata").await? != "FULL",
            native_foreign_keys: variable(session, "innodb_native_foreign_keys").await? == "ON",
            read_until: None,
        })
    }

    /// Says what is selected from a table, and converts it.
    pub fn reader(&self, table: &ExportedTable) -> Result<Selected, Error> {
        let ExportedTable { database, name, columns, .. } = table;
        let forms = Forms { mariadb: self.mariadb, convert_charsets: true, verbatim: false };
        Selected::new((database.clone(), name.clone()), columns, Vec::new(), forms).map_err(|why| {
            Error::Refused(format!("table {database}.{name} cannot be copied: {why}"))
        })
    }

    /// The chosen tables of the `catalog` that this describes, ready to be read.
    pub fn select(&self, catalog: &Catalog, choice: &Choice) -> Result<Vec<Table>, Error> {
        let one = |at: &usize| {
            let unknown = || Error::Failed(format!("the target has chosen an unknown table, {at}"));
            let (table, exported) =
                catalog.tables.get(*at).zip(self.tables.get(*at)).ok_or_else(unknown)?;
            let mut table = table.clone();
            table.check_supported()?;
            columns::replace_columns(&mut table, self.reader(exported)?.expressions());
            Ok(table)
        };
        choice.tables.iter().map(one).collect()
    }
}
