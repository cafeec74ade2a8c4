//! Compares the followed definitions with those of a snapshot. Pure.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_mysql_backend::feed::snapshot::export::Export;

use crate::layout::{Layout, Selection};
use crate::schema::{
    self, Context, ForeignKey, Lost, Schema, Table, TableName, is_system_database,
};
use crate::store::Catalog;
use crate::{Error, advice};

/// The schema that a snapshot has.
///
/// # Errors
/// A selected table cannot be read.
pub(crate) fn schema_of(export: &Export, selection: &Selection) -> Result<Schema, Error> {
    let (schema, refusals) = read(export, selection);
    refusals.into_values().next().map_or(Ok(schema), |why| Err(Error::Refused(why)))
}

/// The schema that a snapshot has, and why some of the selected tables cannot be copied.
pub(super) fn read(
    export: &Export,
    selection: &Selection,
) -> (Schema, BTreeMap<TableName, String>) {
    let context = schema::context_of(export);
    let (mut schema, mut refusals, mut changing) =
        (Schema { context, ..Schema::default() }, BTreeMap::new(), BTreeSet::new());
    for exported in export.tables.iter().filter(|table| !is_system_database(&table.database)) {
        let table = schema::table_of(&schema.context, exported);
        let name = table.name.clone();
        if exported.changing {
            changing.insert(name.clone());
        } else if let Some(why) = table.stale.as_ref().filter(|_| selection.replicates(&table)) {
            let fix = advice::exclude(Some(&name));
            refusals.insert(name.clone(), format!("table {name} cannot be copied: {why}; {fix}"));
        }
        schema.tables.insert(name, table);
    }
    let names: Vec<TableName> = schema.tables.keys().cloned().collect();
    for name in names {
        let child = &schema.tables[&name];
        let parents =
            || child.foreign_keys.iter().filter(|key| key.cascades()).map(|key| &key.parent);
        let is_unreadable = |parent: &&TableName| {
            !changing.contains(parent)
                && schema.tables.get(parent).is_some_and(|parent| parent.stale.is_some())
        };
        if let Some(parent) = parents().find(is_unreadable).filter(|_| selection.replicates(child))
        {
            let why = format!(
                "a foreign key of table {name} cascades from {parent}, whose changes cannot be read: exclude both"
            );
            refusals.entry(name.clone()).or_insert(why);
        }
        // A parent's new name shows in its children.
        let is_changing =
            changing.contains(&name) || parents().any(|parent| changing.contains(parent));
        let unchecked: Vec<bool> =
            child.foreign_keys.iter().map(|key| mixes_collations(&schema, child, key)).collect();
        let Some(child) = schema.tables.get_mut(&name) else { continue };
        child
            .foreign_keys
            .iter_mut()
            .zip(unchecked)
            .for_each(|(key, unchecked)| key.unchecked = unchecked);
        if is_changing {
            child.stale = Some("DDL ran while its definition was read".to_owned());
        }
    }
    (schema, refusals)
}

/// Only MariaDB allows that.
fn mixes_collations(schema: &Schema, child: &Table, key: &ForeignKey) -> bool {
    let collation =
        |table: &Table, name: &str| table.columns[table.position(name)?].collation.clone();
    let parent = schema.tables.get(&key.parent).filter(|_| schema.context.mariadb);
    parent.is_some_and(|parent| {
        key.columns
            .iter()
            .zip(&key.parent_columns)
            .any(|(own, theirs)| collation(child, own) != collation(parent, theirs))
    })
}

/// Why PostgreSQL lacks the rows of a replicated table, if it does. `fresh` is its definition at the catalog's record.
fn reason_to_copy(catalog: &Catalog, fresh: &Table, selection: &Selection) -> Option<Lost> {
    let Some(known) = catalog.schema.tables.get(&fresh.name) else {
        return Some(Lost::unknown("it is new"));
    };
    if known.why_stale().is_some() || known == fresh {
        return known.lost.clone().or_else(|| known.stale.as_ref().map(Lost::unknown));
    }
    let cascades = |table: &Table| {
        let acting = table.foreign_keys.iter().filter(|key| key.cascades());
        let mut all: Vec<String> = acting
            .map(|key| format!("{:?}", (&key.columns, &key.parent, key.on_delete, key.on_update)))
            .collect();
        all.sort();
        all
    };
    let fits =
        |own: &Layout| Layout::of(fresh, selection).is_ok_and(|layout| own.has_same_rows(&layout));
    // Without row metadata, the known kinds have decoded the rows.
    let kinds = |table: &Table| table.columns.iter().map(|it| it.kind.clone()).collect::<Vec<_>>();
    let is_same = catalog.layouts.get(&fresh.name).is_some_and(fits)
        && cascades(known) == cascades(fresh)
        && (!catalog.schema.context.lacks_row_metadata || kinds(known) == kinds(fresh));
    (!is_same).then(|| Lost::unknown("its definition has changed without a statement in the log"))
}

/// Takes over the definitions of `fresh`, which was read from the source and followed to the same record. With
/// `is_filling`, the catalog is at no record. Returns the tables in PostgreSQL that the source no longer has.
pub(super) fn adopt(
    catalog: &mut Catalog,
    fresh: &Catalog,
    selection: &Selection,
    is_filling: bool,
) -> Vec<Layout> {
    for (name, table) in &fresh.schema.tables {
        let known = catalog.schema.tables.get(name);
        if table.stale.is_some() && known.is_some() && !is_filling {
            continue;
        }
        let mut table = Table { lost: None, ..table.clone() };
        // The source's definition does not show it.
        if let Some((new, old)) =
            table.partitions.as_mut().zip(known.and_then(|it| it.partitions.as_ref()))
        {
            new.is_unvalidated |= old.is_unvalidated;
        }
        if selection.replicates(&table) {
            table.lost = if is_filling {
                Some(Lost::unknown("the replica is being filled"))
            } else {
                reason_to_copy(catalog, &table, selection)
            };
        }
        if known != Some(&table) {
            catalog.schema.tables.insert(name.clone(), table);
            catalog.touch(Some(name));
        }
    }
    let is_sure = fresh.incomplete.is_none() || is_filling;
    let gone = catalog
        .schema
        .tables
        .extract_if(.., |name, _| is_sure && !fresh.schema.tables.contains_key(name));
    for name in gone.map(|(name, _)| name).collect::<Vec<_>>() {
        catalog.touch(Some(&name));
    }
    let temporary_tables = std::mem::take(&mut catalog.schema.context.temporary_tables);
    // The zone of the rows that the replica keeps.
    let default_zone =
        if is_filling { fresh } else { &*catalog }.schema.context.default_zone.clone();
    catalog.schema.context =
        Context { temporary_tables, default_zone, is_ahead: false, ..fresh.schema.context.clone() };
    (catalog.incomplete, catalog.imprecise) = (fresh.incomplete.clone(), fresh.imprecise);
    catalog.touch(None);
    let tables = &catalog.schema.tables;
    let is_gone =
        |name: &TableName| tables.get(name).is_none_or(|table| !selection.replicates(table));
    catalog.layouts.extract_if(.., |name, _| is_gone(name)).map(|(_, layout)| layout).collect()
}
