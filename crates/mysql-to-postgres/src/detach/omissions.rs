//! What the source's tables have and a detached database lacks. Pure.

use std::collections::BTreeSet;
use std::fmt::Display;

use super::steps::Original;
use crate::layout::Type;
use crate::layout::names::{literal, quoted};
use crate::schema::{IndexKind, Kind};
use crate::store::Catalog;

#[derive(Debug, Clone, Default)]
pub(super) struct Omission {
    pub kind: &'static str,
    /// As the source names it.
    pub name: String,
    /// Why its step has failed.
    pub why: Option<String>,
    /// As the source shows it, or a statement that a person may want. It can be empty.
    pub definition: String,
    /// The statement to repeat once the cause is removed.
    pub statement: Option<String>,
}

impl Omission {
    pub fn new(kind: &'static str, name: impl Display) -> Omission {
        Omission { kind, name: name.to_string(), ..Omission::default() }
    }

    pub fn because(self, why: String) -> Omission {
        Omission { why: Some(why), ..self }
    }

    pub fn defined(self, definition: String) -> Omission {
        Omission { definition, ..self }
    }

    /// Its name, and the cause.
    pub fn title(&self) -> String {
        self.why.as_ref().map_or_else(|| self.name.clone(), |why| format!("{} ({why})", self.name))
    }
}

/// The tables of these databases that have no copy.
pub(super) fn of_schema(catalog: &Catalog, databases: &BTreeSet<String>) -> Vec<Omission> {
    let tables = catalog.schema.tables.values().filter(|table| {
        databases.contains(&table.name.database) && !catalog.layouts.contains_key(&table.name)
    });
    let kind = |without_rows: Option<&str>| match without_rows {
        Some("SEQUENCE") => "sequences",
        Some(_) => "tables without rows of their own",
        None => "excluded tables",
    };
    tables.map(|table| Omission::new(kind(table.without_rows.as_deref()), &table.name)).collect()
}

pub(super) fn of_table(original: Original<'_>) -> Vec<Omission> {
    let Original { table, layout, sql, .. } = original;
    let part = |kind, name: &str| {
        Omission::new(kind, format!("{}.{name}", table.name)).defined(original.lines(name))
    };
    let generated = table.columns.iter().filter(|column| column.generated.is_some());
    let mut all: Vec<Omission> =
        generated.map(|column| part("expressions of generated columns", &column.name)).collect();
    for index in &table.indexes {
        let kind = match index.kind {
            IndexKind::Other => "FULLTEXT, SPATIAL, VECTOR and expression indexes",
            IndexKind::Primary | IndexKind::Unique if index.details.partial => {
                "prefix lengths and order of unique keys"
            }
            _ => continue,
        };
        all.push(part(kind, &index.name));
    }
    // `jsonb` makes the check of MariaDB's JSON itself.
    let as_jsonb =
        table.columns.iter().zip(&layout.columns).filter(|(_, it)| it.kind == Type::Jsonb);
    let as_jsonb: Vec<String> = as_jsonb
        .map(|(it, _)| format!(" CHECK (json_valid({}))", plimsoll_mysql::sql::quoted(&it.name)))
        .collect();
    let checks = original.lines_where(|line| {
        line.contains(" CHECK (") && !as_jsonb.iter().any(|check| line.contains(check))
    });
    if !table.checks.is_empty() || !checks.is_empty() {
        all.push(Omission::new("CHECK constraints of tables", &table.name).defined(checks));
    }
    let has_text = layout.columns.iter().any(|column| column.kind == Type::Text);
    // Each character set's default collation ignores case.
    let ignores_case = sql.is_none_or(|sql| sql.contains("_ci") || !sql.contains(" COLLATE="));
    for (kind, applies) in [
        ("case-insensitive collations of tables", has_text && ignores_case),
        ("system versioning of tables, whose history remains as ordinary rows", table.versioned),
    ] {
        all.extend(applies.then(|| Omission::new(kind, &table.name)));
    }
    all.extend(durations(original));
    all
}

/// Django stores a `DurationField` as microseconds at the source, where nothing tells it from a `BigIntegerField`.
fn durations(Original { table, layout, is_djangos, .. }: Original<'_>) -> Vec<Omission> {
    const KIND: &str = "the type interval, for those of these columns that are a DurationField";
    let mut all = Vec::new();
    for (column, stored) in table.columns.iter().zip(&layout.columns).filter(|_| is_djangos) {
        let is_key = column.auto_increment || column.name.ends_with("_id");
        if column.kind == (Kind::Integer { bytes: 8, unsigned: false }) && !is_key {
            let (copy, name) = (layout.quoted(), quoted(&stored.name));
            all.push(Omission::new(KIND, format!("{}.{}", table.name, column.name)).defined(format!(
                "ALTER TABLE {copy} ALTER {name} DROP DEFAULT, ALTER {name} TYPE interval USING ({name} || ' microseconds')::interval;"
            )));
        }
    }
    all
}

/// The statement that limits new values as the source's types do: by length, sign and label.
pub(super) fn limits(Original { table, layout, .. }: Original<'_>) -> Option<String> {
    let mut clauses = Vec::new();
    for (column, stored) in table.columns.iter().zip(&layout.columns) {
        let name = quoted(&stored.name);
        let list = |labels: &[String]| {
            labels.iter().map(|label| literal(label)).collect::<Vec<_>>().join(", ")
        };
        clauses.push(match (&column.kind, stored.kind) {
            (Kind::Text { length: length @ 1.., .. }, Type::Text) if !column.details.blob => {
                let declaration = layout.declaration(Type::Text);
                let collation = declaration.trim_start_matches("text");
                format!("ALTER {name} TYPE varchar({length}){collation}")
            }
            (
                Kind::Integer { unsigned: true, .. },
                Type::Smallint | Type::Integer | Type::Bigint | Type::Numeric(_),
            ) => format!("ADD CHECK ({name} >= 0)"),
            (Kind::Enum(labels), Type::Text) => format!("ADD CHECK ({name} IN ({}))", list(labels)),
            (Kind::Set(labels), Type::Text) => {
                format!("ADD CHECK (string_to_array({name}, ',') <@ ARRAY[{}])", list(labels))
            }
            _ => continue,
        });
    }
    (!clauses.is_empty())
        .then(|| format!("ALTER TABLE {}\n  {};", layout.quoted(), clauses.join(",\n  ")))
}
