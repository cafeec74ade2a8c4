//! Makes a table's definition from the body of CREATE TABLE.

use std::collections::BTreeSet;

use super::collated::Collated;
use super::collation;
use super::parse::TableBody;
use super::session::{Session, mode};
use super::{
    Column, ColumnDefault, Doubt, IndexKind, Kind, Schema, Table, TableName, TypeDetails, engine,
    keys, temporal,
};

/// The most columns that a server allows in a table.
pub const COLUMNS_MAX: usize = 4096;
const ROW_END: &str = "row_end";

/// With the columns of its row events. `values` is the type after `AS`.
pub fn sequence(name: TableName, values: Option<Kind>) -> Table {
    let integer = |bytes, unsigned| Kind::Integer { bytes, unsigned };
    let values = values.unwrap_or(integer(8, false));
    let columns = [
        ("next_not_cached_value", values.clone()),
        ("minimum_value", values.clone()),
        ("maximum_value", values.clone()),
        ("start_value", values),
        ("increment", integer(8, false)),
        ("cache_size", integer(8, true)),
        ("cycle_option", integer(1, true)),
        ("cycle_count", integer(8, false)),
    ];
    let columns = columns.into_iter().map(|(name, kind)| own_column(name, kind)).collect();
    Table { name, columns, without_rows: Some("SEQUENCE".to_owned()), ..Table::default() }
}

/// One that the server defines.
fn own_column(name: &str, kind: Kind) -> Column {
    Column {
        name: name.to_owned(),
        kind,
        nullable: false,
        auto_increment: false,
        generated: None,
        default: None,
        on_update_now: false,
        details: TypeDetails::default(),
        inputs: BTreeSet::new(),
        formula: None,
        volatile: false,
        uses_time_zone: false,
        collation: None,
        is_row_end: false,
        is_implicit: false,
        labels: None,
    }
}

/// A table of which only the name is known.
pub fn unknown(name: TableName, reason: impl Into<String>) -> Table {
    Table { name, stale: Some(reason.into()), ..Table::default() }
}

/// Sets the default of new columns.
pub fn set_charset(table: &mut Table, to: Collated) {
    if to.charset.is_empty() {
        table.make_stale(Doubt::Rows, "the character set of its database is not known");
    }
    (table.charset, table.collation) = (to.charset, to.collation);
}

pub fn table(schema: &Schema, session: &Session, name: TableName, body: TableBody) -> Table {
    if body.options.sequence == Some(true) {
        return sequence(name, body.columns.first().map(|first| first.data_type.kind.clone()));
    }
    if body.columns.len() > COLUMNS_MAX {
        return unknown(name, "the statement has too many columns");
    }
    let default_engine = || engine::canonical(&schema.context.default_engine);
    let engine = body.options.engine.clone().unwrap_or_else(default_engine);
    let without_rows = engine::without_rows(&engine);
    let mut table = Table {
        name,
        engine,
        without_rows,
        partitions: body.partitions.clone(),
        ..Table::default()
    };
    let database = Collated::of_database(&schema.context, &table.name.database);
    let own = collation::of_options(session, &body.options.charset, &database, &database);
    set_charset(&mut table, own);
    // The binlog does not show a session's own default, and InnoDB would cascade.
    if body.options.engine.is_none() && table.engine != engine::INNODB {
        table.make_stale(Doubt::Keys, "its engine is not stated, and may be InnoDB");
    }
    if body.unknown_option {
        table.make_stale(Doubt::Keys, "a table option is not understood");
    }
    if !engine::is_built_in(&table.engine, session.mariadb)
        && !session.has(mode::NO_ENGINE_SUBSTITUTION)
    {
        table.make_stale(
            Doubt::Keys,
            format!("the server may have substituted engine {}", table.engine),
        );
    }
    for spec in &body.columns {
        let column = spec.resolve(session, &table);
        table.columns.push(column);
        spec.note_doubts(&mut table);
    }
    keep_known_inputs(&mut table);
    keys::add(schema, session, &mut table, &body.keys, 0);
    if session.legacy_timestamps {
        add_timestamp_defaults(&mut table, &body);
    }
    if body.options.versioned || body.columns.iter().any(|column| column.versioned) {
        add_versioning(&mut table);
    }
    table
}

/// An expression also has keywords and the like.
fn keep_known_inputs(table: &mut Table) {
    if table.columns.iter().any(|column| !column.inputs.is_empty()) {
        let names: BTreeSet<_> = table.columns.iter().map(|one| one.name.to_lowercase()).collect();
        for column in &mut table.columns {
            column.inputs.retain(|name| names.contains(name));
        }
    }
}

/// Without `explicit_defaults_for_timestamp`, the first TIMESTAMP is automatic and the others default to zero.
fn add_timestamp_defaults(table: &mut Table, body: &TableBody) {
    let all = table.columns.iter_mut().zip(&body.columns);
    let timestamps = all.filter(|(column, _)| matches!(column.kind, Kind::Timestamp(_)));
    for (at, (column, spec)) in timestamps.enumerate() {
        if column.nullable || spec.default.is_some() || column.generated.is_some() {
            continue;
        }
        if at == 0 && !column.on_update_now {
            (column.default, column.on_update_now) = (Some(ColumnDefault::Now), true);
        } else {
            column.default = temporal::literal(&column.kind, "0").map(ColumnDefault::Literal);
        }
    }
}

/// Adds what is missing of the period's columns, in the table and in its unique keys.
pub fn add_versioning(table: &mut Table) {
    table.versioned = true;
    let declared = table.columns.iter().position(|column| column.is_row_end);
    let end = match declared.or_else(|| table.position(ROW_END)) {
        Some(at) => table.columns[at].name.clone(),
        None => {
            table.columns.extend(["row_start", ROW_END].map(|name| Column {
                is_row_end: name == ROW_END,
                is_implicit: true,
                ..own_column(name, Kind::Timestamp(6))
            }));
            ROW_END.to_owned()
        }
    };
    for index in &mut table.indexes {
        let unique = matches!(index.kind, IndexKind::Primary | IndexKind::Unique);
        if unique && !index.columns.contains(&end) {
            index.columns.push(end.clone());
        }
    }
}
