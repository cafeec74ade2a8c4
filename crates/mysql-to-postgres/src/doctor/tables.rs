//! The source's definitions, and the configuration's patterns. Pure.

use plimsoll_mysql_backend::doctor::{Finding, Verdict};
use plimsoll_mysql_backend::feed::snapshot::export::Export;
use plimsoll_node::config::PostgresConfig;

use super::{failed, listed, wrong};
use crate::apply::definitions::schema_of;
use crate::layout::selection::matches;
use crate::layout::{Layout, Selection};
use crate::schema::{Misleading, Schema, Table};

/// A table that the agent would copy.
pub(super) struct Replicated {
    /// Its index in the export.
    pub exported: usize,
    pub table: Table,
    pub layout: Layout,
}

pub(super) fn check(
    config: &PostgresConfig,
    selection: &Selection,
    export: &Export,
    findings: &mut Vec<Finding>,
) -> Vec<Replicated> {
    let (mut schema, mut tables) = (Schema::default(), Vec::new());
    // One at a time, so that a table that cannot be copied hides no other.
    let mut single =
        Export { tables: Vec::new(), views: Vec::new(), functions: Vec::new(), ..export.clone() };
    for (exported, one) in export.tables.iter().enumerate() {
        single.tables = vec![one.clone()];
        let read =
            schema_of(&single, selection).map_err(|error| findings.push(failed("tables", &error)));
        let Some((name, table)) = read.ok().and_then(|mut read| read.tables.pop_first()) else {
            continue;
        };
        schema.tables.insert(name, table.clone());
        if !selection.replicates(&table) {
            continue;
        }
        match (Layout::of(&table, selection), export.reader(one)) {
            (Ok(layout), Ok(_)) => tables.push(Replicated { exported, table, layout }),
            (Err(why), _) => findings.push(wrong("types", why)),
            (_, Err(error)) => findings.push(
                wrong("tables", error.to_string()).by_hand("add it to agent.postgres.exclude"),
            ),
        }
    }
    let count = schema.tables.values().filter(|table| selection.replicates(table)).count();
    findings.push(Finding::good(
        "tables",
        format!("{count} of the source's {} tables are replicated", schema.tables.len()),
    ));
    findings.extend(unused_patterns(config, selection, &schema));
    let keyless = tables.iter().filter(|one| one.layout.key.is_empty());
    let keyless: Vec<String> = keyless.map(|one| one.table.name.to_string()).collect();
    if !keyless.is_empty() {
        let what = format!(
            "each UPDATE or DELETE of a row may scan these tables, which have no key: {}",
            listed(&keyless)
        );
        findings.push(
            Finding::new("keys", Verdict::Warning, what).by_hand("add a primary key at the source"),
        );
    }
    findings.extend(virtual_columns(&tables));
    let renamed: Vec<String> = tables.iter().flat_map(renamed).collect();
    if !renamed.is_empty() {
        let what =
            format!("these names are too long or reserved in PostgreSQL: {}", listed(&renamed));
        findings.push(Finding::new("names", Verdict::Note, what));
    }
    tables
}

fn virtual_columns(tables: &[Replicated]) -> Option<Finding> {
    let unsupported = |one: &Replicated| Some(Misleading::of(&one.table)?.unsupported(&one.table));
    let all: Vec<String> = tables.iter().filter_map(unsupported).flatten().collect();
    let what = format!("the agent cannot compute these virtual columns: {}", listed(&all));
    let fix = "simplify the expression, or make the column an ordinary one that a trigger sets. With unfit_values = \"replace\", \
               one that depends on the time zone keeps its writer's instead";
    (!all.is_empty()).then(|| Finding::new("generated", Verdict::Warning, what).by_hand(fix))
}

fn renamed(Replicated { table, layout, .. }: &Replicated) -> Vec<String> {
    let whole = (table.name.to_string(), format!("{}.{}", layout.schema, layout.name));
    let columns =
        table.columns.iter().zip(&layout.columns).filter(|(old, new)| old.name != new.name);
    let columns =
        columns.map(|(old, new)| (format!("{}.{}", table.name, old.name), new.name.clone()));
    let all = Some(whole).filter(|(old, new)| old != new).into_iter().chain(columns);
    all.map(|(old, new)| format!("{old} becomes {new}")).collect()
}

fn unused_patterns(
    config: &PostgresConfig,
    selection: &Selection,
    schema: &Schema,
) -> Vec<Finding> {
    let tables: Vec<String> = schema.tables.keys().map(ToString::to_string).collect();
    let replicated = schema.tables.values().filter(|table| selection.replicates(table));
    let columns = replicated.flat_map(|table| {
        table.columns.iter().map(|column| format!("{}.{}", table.name, column.name))
    });
    let (columns, types): (Vec<String>, Vec<String>) =
        (columns.collect(), config.types.keys().cloned().collect());
    let mut findings = Vec::new();
    for (key, patterns, names, kind) in [
        ("include", &config.include, &tables, "table"),
        ("exclude", &config.exclude, &tables, "table"),
        ("types", &types, &columns, "replicated column"),
    ] {
        for pattern in
            patterns.iter().filter(|pattern| !names.iter().any(|name| matches(pattern, name)))
        {
            let what = format!("{pattern:?} in agent.postgres.{key} matches no {kind}");
            findings.push(
                Finding::new("patterns", Verdict::Warning, what)
                    .by_hand("check its spelling and its case"),
            );
        }
    }
    findings
}
