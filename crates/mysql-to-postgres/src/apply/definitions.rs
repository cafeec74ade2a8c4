//! Compares the followed definitions with those of a snapshot at the same record. Pure.

use plimsoll_mysql_backend::feed::snapshot::export::{Export, ExportedTable};
use plimsoll_mysql_backend::snapshot::Storage;

use crate::Error;
use crate::layout::{Layout, Selection};
use crate::schema::{self, Context, Schema, Table, is_system_database};
use crate::store::Catalog;

/// The schema that a snapshot has.
///
/// # Errors
/// A selected table cannot be read.
pub fn schema_of(export: &Export, selection: &Selection) -> Result<Schema, Error> {
    let charset = |collation: &str| collation.split('_').next().unwrap_or(collation).to_owned();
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
    context.databases = export
        .databases
        .iter()
        .map(|(name, collation)| (context.table_name(name, "").database, charset(collation)))
        .collect();
    let mut schema = Schema { context, ..Schema::default() };
    for exported in export.tables.iter().filter(|table| !is_system_database(&table.database)) {
        let table = table_of(&schema.context, exported, selection)?;
        schema.tables.insert(table.name.clone(), table);
    }
    for child in schema.tables.values().filter(|table| selection.replicates(table)) {
        let mut parents = child
            .foreign_keys
            .iter()
            .filter(|key| key.cascades())
            .filter_map(|key| schema.tables.get(&key.parent));
        if let Some(parent) = parents.find(|parent| parent.stale.is_some()) {
            return Err(Error::Refused(format!(
                "a foreign key of table {} cascades from {}, whose changes cannot be read: exclude both",
                child.name, parent.name
            )));
        }
    }
    Ok(schema)
}

fn table_of(
    context: &Context,
    exported: &ExportedTable,
    selection: &Selection,
) -> Result<Table, Error> {
    let name = context.table_name(&exported.database, &exported.name);
    let read = match &exported.storage {
        Storage::Unsupported(why) => Err(why.clone()),
        _ => schema::read_definition(context, name.clone(), &exported.definition.0),
    };
    let has_rows = !matches!(exported.storage, Storage::Sequence | Storage::Elsewhere);
    let mut table = match read {
        Ok(table) => table,
        Err(why) if has_rows && selection.wants(&name) => {
            return Err(Error::Refused(format!(
                "table {name} cannot be copied: {why}. Add it to agent.postgres.exclude"
            )));
        }
        Err(why) if has_rows => Table { name, stale: Some(why), ..Table::default() },
        Err(_) => Table { name, ..Table::default() },
    };
    table.has_triggers = exported.has_triggers;
    if !has_rows {
        table.without_rows.get_or_insert_with(|| "a table without rows of its own".to_owned());
    }
    Ok(table)
}

/// Why a replicated table of the snapshot must be copied, if it must.
pub(super) fn reason_to_copy(catalog: &Catalog, fresh: &Table, layout: &Layout) -> Option<String> {
    let Some(known) = catalog.schema.tables.get(&fresh.name) else {
        return Some("it is new".to_owned());
    };
    let cascades = |table: &Table| {
        let acting = table.foreign_keys.iter().filter(|key| key.cascades());
        let mut all: Vec<String> = acting
            .map(|key| format!("{:?}", (&key.columns, &key.parent, key.on_delete, key.on_update)))
            .collect();
        all.sort();
        all
    };
    let is_same = catalog.layouts.get(&fresh.name).is_some_and(|own| own.has_same_rows(layout))
        && cascades(known) == cascades(fresh);
    known.stale.clone().or_else(|| {
        (!is_same).then(|| "its definition has changed without a statement in the log".to_owned())
    })
}
