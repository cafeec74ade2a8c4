//! The definitions that were read from a server, and the log record that keeps them (I31).

use plimsoll_mysql::changes::selected::Declared;
use serde::{Deserialize, Serialize};
use wal::{Body, Lsn, Timestamp};

use super::{Context, StoredLabel, Table, charset, collation, read_definition, restore_labels};
use crate::snapshot::{Blob, Storage};

/// An open snapshot, without its rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// The last record that it contains.
    pub lsn: Lsn,
    pub timestamp: Timestamp,
    pub mariadb: bool,
    pub lower_case_names: bool,
    /// Such as 80033.
    pub version: u32,
    pub default_engine: String,
    pub system_time_zone: String,
    /// Each view's database and name.
    pub views: Vec<(String, String)>,
    /// Each database's name and default collation.
    pub databases: Vec<(String, String)>,
    pub tables: Vec<ExportedTable>,
    /// The names of stored functions.
    pub functions: Vec<String>,
    /// Each stored function and procedure, as `database.name`.
    #[serde(default)]
    pub routines: Vec<String>,
    /// Some trigger or stored routine contains the word SAVEPOINT.
    pub programs_set_savepoints: bool,
    /// The `SET GLOBAL` statements that the server needs before its log can be applied to another engine.
    pub missing_settings: Vec<String>,
    /// The server logs no column names.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_row_metadata: bool,
    /// MySQL's `innodb_native_foreign_keys`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub native_foreign_keys: bool,
    /// For a copy: DDL up to this record may have run while the definitions were read.
    #[serde(default)]
    pub read_until: Option<Lsn>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportedTable {
    pub database: String,
    pub name: String,
    /// The result of `SHOW CREATE TABLE`.
    pub definition: Blob,
    /// Those that `definition` may show altered, as far as the server tells them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<StoredLabel>,
    pub storage: Storage,
    /// In the order of a row's values.
    pub columns: Vec<Declared>,
    pub has_triggers: bool,
    /// The server's estimate of its size.
    pub bytes: u64,
    /// DDL has named it since the snapshot, so this may not be its definition there. See [`Export::read_until`].
    #[serde(default)]
    pub changing: bool,
}

/// What the server's statements depend on.
pub fn context_of(export: &Export) -> Context {
    let mut context = Context {
        mariadb: export.mariadb,
        lower_case_names: export.lower_case_names,
        ..Context::default()
    };
    context.functions = export.functions.iter().map(|name| name.to_lowercase()).collect();
    (context.version, context.default_engine) = (export.version, export.default_engine.clone());
    context.system_utc_offset = (export.system_time_zone == "UTC").then_some(0);
    context.views =
        export.views.iter().map(|(database, name)| context.table_name(database, name)).collect();
    context.programs_set_savepoints = export.programs_set_savepoints;
    for (name, named) in &export.databases {
        let name = context.table_name(name, "").database;
        context.collations.insert(name.clone(), collation::canonical(named));
        context.databases.insert(name, charset::of_collation(named).unwrap_or_default());
    }
    context.lacks_row_metadata = export.lacks_row_metadata;
    context.native_foreign_keys = export.native_foreign_keys;
    context
}

/// Stale if it cannot be read.
pub fn table_of(context: &Context, exported: &ExportedTable) -> Table {
    let name = context.table_name(&exported.database, &exported.name);
    let read = match &exported.storage {
        Storage::Unsupported(why) => Err(why.clone()),
        _ => read_definition(context, name.clone(), &exported.definition.0),
    };
    let has_rows = !matches!(exported.storage, Storage::Sequence | Storage::Elsewhere);
    let mut table = read.unwrap_or_else(|why| Table {
        name,
        stale: has_rows.then_some(why),
        ..Table::default()
    });
    restore_labels(&mut table, &exported.labels);
    table.has_triggers = exported.has_triggers;
    if !has_rows {
        table.without_rows.get_or_insert_with(|| "a table without rows of its own".to_owned());
    }
    table
}

/// JSON in a record of kind 5, which older releases ignore.
#[derive(Serialize, Deserialize)]
struct Record {
    table_definitions: Export,
}

/// The record for these definitions.
pub fn to_record(mut export: Export) -> Body {
    // They repeat the CREATE TABLE.
    export.tables.iter_mut().for_each(|table| table.columns.clear());
    let json = serde_json::to_vec(&Record { table_definitions: export });
    Body::Membership(json.expect("plain data").into())
}

/// Whether it is such a record, without parsing it.
pub fn is_record(body: &Body) -> bool {
    matches!(body, Body::Membership(json) if json.starts_with(b"{\"table_definitions\":"))
}

/// `None` for any other record.
pub fn from_record(body: &Body) -> Option<Export> {
    let Body::Membership(json) = body else { return None };
    serde_json::from_slice(json).ok().map(|record: Record| record.table_definitions)
}
