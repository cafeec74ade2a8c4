//! What the source has and a detached database lacks, each as its kind and its name. Pure.

use plimsoll_mysql_backend::feed::snapshot::export::Export;

use super::steps::Original;
use crate::schema::{IndexKind, Kind};
use crate::store::Catalog;

pub(super) type Omission = (&'static str, String);

pub(super) fn of_schema(catalog: &Catalog, export: Option<&Export>) -> Vec<Omission> {
    let context = &catalog.schema.context;
    let routines = export.map_or_else(
        || context.functions.iter().cloned().collect(),
        |export| export.routines.clone(),
    );
    let mut all: Vec<Omission> =
        routines.into_iter().map(|name| ("stored routines", name)).collect();
    all.extend(context.views.iter().map(|name| ("views", name.to_string())));
    for table in
        catalog.schema.tables.values().filter(|table| !catalog.layouts.contains_key(&table.name))
    {
        let kind = match table.without_rows.as_deref() {
            Some("SEQUENCE") => "sequences",
            Some(_) => "tables without rows of their own",
            None => "excluded tables",
        };
        all.push((kind, table.name.to_string()));
    }
    all
}

pub(super) fn of_table(Original { table, shown, sql }: Original<'_>) -> Vec<Omission> {
    let named = |part: &str| format!("{}.{part}", table.name);
    let mut all: Vec<Omission> =
        table.foreign_keys.iter().map(|key| ("foreign keys", named(&key.name))).collect();
    for column in &table.columns {
        all.extend(
            column.generated.map(|_| ("expressions of generated columns", named(&column.name))),
        );
        all.extend(
            column.on_update_now.then(|| ("ON UPDATE CURRENT_TIMESTAMP", named(&column.name))),
        );
    }
    for index in &table.indexes {
        let kind = match index.kind {
            IndexKind::Other => "FULLTEXT, SPATIAL, VECTOR and expression indexes",
            IndexKind::Primary | IndexKind::Unique if index.details.partial => {
                "prefix lengths and order of unique keys"
            }
            _ => continue,
        };
        all.push((kind, named(&index.name)));
    }
    let has_text = table
        .columns
        .iter()
        .any(|column| matches!(column.kind, Kind::Text { .. } | Kind::Enum(_) | Kind::Set(_)));
    // Each character set's default collation ignores case.
    let ignores_case = sql.is_none_or(|sql| sql.contains("_ci") || !sql.contains(" COLLATE="));
    for (kind, applies) in [
        (
            "CHECK constraints of tables",
            !table.checks.is_empty() || sql.is_some_and(|sql| sql.contains(" CHECK (")),
        ),
        ("case-insensitive collations of tables", has_text && ignores_case),
        ("triggers of tables", shown.unwrap_or(table).has_triggers),
        ("system versioning of tables, whose history remains as ordinary rows", table.versioned),
    ] {
        all.extend(applies.then(|| (kind, table.name.to_string())));
    }
    all
}
