//! ALTER TABLE, CREATE INDEX and DROP INDEX.

use super::charset::same;
use super::collated::Collated;
use super::collation;
use super::create::{self, COLUMNS_MAX};
use super::edit::Edit;
use super::keys;
use super::misleading::depends_on_zone;
use super::parse::{Alteration, Exchange, Key};
use super::partitions::{self, Effect, Maintenance};
use super::session::{Session, mode};
use super::{
    Cause, Column, Doubt, ForeignKey, Generated, IndexKind, Lost, Origin, Schema, Table, TableName,
    alter_columns, alter_keys, engine, tables,
};

pub fn follow(
    edit: &mut Edit<'_>,
    session: &Session,
    name: &TableName,
    clauses: &Alteration,
    if_exists: bool,
) {
    if edit.resolves(name, if_exists)
        && let Some(old) = edit.table(name)
    {
        let mut table = old.clone();
        for &(doubt, why) in &clauses.doubts {
            table.make_stale(doubt, why);
        }
        let origins = apply(edit.schema, session, old, &mut table, clauses).unwrap_or_else(|why| {
            table.make_stale(Doubt::Columns, why);
            Vec::new()
        });
        let effect = clauses
            .partitions
            .as_ref()
            .map_or(Effect::Kept, |clause| partitions::maintain(&mut table, clause));
        if let Effect::Unknown { .. } = effect {
            table.lost.get_or_insert(Lost::unknown(
                "a change of its partitions has changed rows without logging them",
            ));
        }
        let is_local = |column: &Column| {
            column.generated == Some(Generated::Stored) && depends_on_zone(&table, column)
        };
        if may_copy_rows(clauses) && table.columns.iter().any(is_local) {
            let why = "the source may have computed a stored column again, in another time zone";
            table.lost.get_or_insert(Lost::unknown(why));
        }
        if let Some(slot) = edit.table_mut(name) {
            *slot = table;
        }
        if let Some(change) = edit.change(name) {
            change.origins = origins;
            match effect {
                Effect::Kept => {}
                Effect::Emptied => drop(edit.empty(name)),
                Effect::Removed(removed) => change.removed = Some(removed),
                Effect::Unknown { adds } => change.adds_rows = adds,
            }
        }
        rename_parent_columns(edit, name, clauses);
    }
    if clauses.may_rename {
        let reason = format!("a clause of ALTER TABLE {name} is not understood");
        edit.make_stale_where(
            |child| child.foreign_keys.iter().any(|key| key.parent == *name),
            Doubt::Keys,
            &reason,
        );
        edit.set_incomplete(reason);
    }
    if let Some((exchange, other)) = &clauses.exchange {
        exchange_partition(edit, name, exchange, other);
    }
    if let Some(to) = clauses.rename_to.as_ref().filter(|&to| to != name) {
        if clauses.count > 1 {
            doubt_foreign_keys(edit, session, name);
        }
        tables::rename(edit, &[(name.clone(), to.clone())], if_exists);
    }
}

/// If the other clauses of an ALTER TABLE ... RENAME make the server copy the table, its foreign keys may be lost.
fn doubt_foreign_keys(edit: &mut Edit<'_>, session: &Session, name: &TableName) {
    if session.mariadb || session.version < 80_000 {
        let reason = format!("ALTER TABLE renames and changes {name}, which may lose foreign keys");
        let involved = |table: &Table| {
            table.foreign_keys.iter().any(|key| table.name == *name || key.parent == *name)
        };
        edit.make_stale_where(involved, Doubt::Keys, &reason);
    } else if !edit.schema.context.logs_cascades() {
        // The catalog has the new name, and InnoDB's cache the old one. A table's keys to itself keep working.
        let why = format!(
            "one ALTER TABLE has renamed and changed its parent {name}, after which MySQL may not cascade until it \
             is restarted or the foreign key is added again; do one of these first"
        );
        let refers = |key: &ForeignKey| key.parent == *name && key.cascades();
        let is_child = |it: &Table| it.name != *name && it.foreign_keys.iter().any(refers);
        for child in edit.names_where(is_child) {
            let lost = Lost { why: why.clone(), cause: Cause::Differs };
            edit.table_mut(&child).into_iter().for_each(|child| child.lost = Some(lost.clone()));
        }
    }
}

fn exchange_partition(
    edit: &mut Edit<'_>,
    name: &TableName,
    exchange: &Exchange,
    other: &TableName,
) {
    let reason = format!("it has the rows of a partition of {name}");
    match exchange {
        Exchange::Created => {
            let like = tables::like(edit, other.clone(), name);
            let mut table = Table { partitions: None, ..like };
            table.make_stale(Doubt::Rows, reason);
            edit.create(table);
        }
        _ if !edit.resolves(other, false) => {}
        Exchange::Swapped => edit.make_stale(other, Doubt::Rows, &reason),
        Exchange::Absorbed => edit.remove(other),
    }
}

/// Any clause can, with `ALGORITHM=COPY` or `old_alter_table`, but for a new name and the maintenance of partitions.
fn may_copy_rows(clauses: &Alteration) -> bool {
    let maintains =
        clauses.partitions.as_ref().is_some_and(|it| !matches!(it, Maintenance::Replace(_)));
    clauses.count != 1 || !(maintains || clauses.rename_to.is_some())
}

/// Changes `table`, which is a copy of `old`.
///
/// # Errors
/// Why its columns are not known.
fn apply(
    schema: &Schema,
    session: &Session,
    old: &Table,
    table: &mut Table,
    clauses: &Alteration,
) -> Result<Vec<Origin>, String> {
    let counts = [clauses.columns.len(), clauses.renamed_columns.len(), clauses.defaults.len()];
    let key_counts = [clauses.drops.len(), clauses.keys.len(), clauses.renamed_indexes.len()];
    if counts.into_iter().chain(key_counts).any(|count| count > COLUMNS_MAX) {
        return Err("the statement has too many clauses".to_owned());
    }
    if clauses.options.sequence.is_some() {
        return Err("the option SEQUENCE is changed".to_owned());
    }
    if old.without_rows.as_deref() == Some("SEQUENCE") {
        return Ok(Vec::new());
    }
    set_engine(session, table, clauses);
    let (converted, default) = charsets(schema, session, table, clauses);
    if let Some(to) = converted.as_ref().or(default.as_ref()) {
        create::set_charset(table, to.clone());
    }
    let sources = alter_columns::rearrange(session, old, table, clauses)?;
    if let Some(to) = &converted {
        alter_columns::convert(table, &sources, to);
    }
    if let Some(to) = default {
        create::set_charset(table, to);
    }
    alter_keys::drop_and_rename(session, table, clauses);
    alter_keys::follow_columns(old, table, &sources);
    let added = alter_keys::additions(old, table, clauses);
    keys::add(schema, session, table, &added, keys::last_number(old));
    if clauses.rename_to.is_some() && added.iter().any(|key| matches!(key, Key::Foreign(_))) {
        table.make_stale(Doubt::Keys, "a foreign key is added while the table is renamed");
    }
    let unique = |key: &Key| matches!(key, Key::Index(index) if index.kind != IndexKind::Plain);
    let reshaped = table.columns != old.columns || added.iter().any(unique);
    if clauses.options.versioned || old.versioned && reshaped {
        table.make_stale(Doubt::Rows, "a system-versioned table is changed");
        table.versioned = !clauses.drops_versioning;
        if table.versioned {
            // The server then hides the dropped columns where they are.
            let has_end =
                |table: &Table| table.columns.iter().any(|it| it.is_row_end && !it.is_implicit);
            if has_end(old) && !has_end(table) {
                return Err("the columns of its period are dropped".to_owned());
            }
            create::add_versioning(table);
        }
        return Ok(Vec::new());
    }
    // Without transactions, STRICT_TRANS_TABLES only looks at the first row.
    let transactional = old.engine == engine::INNODB && table.engine == engine::INNODB;
    let strict = session.has(mode::STRICT_ALL_TABLES)
        || session.has(mode::STRICT_TRANS_TABLES) && transactional;
    let origins =
        alter_columns::origins(session, strict, (old, table), &sources, converted.is_some());
    Ok(origins.unwrap_or_else(|why| {
        table.lost.get_or_insert(Lost::unknown(why));
        Vec::new()
    }))
}

fn set_engine(session: &Session, table: &mut Table, clauses: &Alteration) {
    if let Some(engine) = clauses.options.engine.as_ref().filter(|&new| *new != table.engine) {
        if ![engine, &table.engine].iter().all(|one| engine::is_built_in(one, session.mariadb)) {
            table.make_stale(
                Doubt::Keys,
                format!("its engine is changed from {} to {engine}", table.engine),
            );
        }
        if !table.foreign_keys.is_empty() {
            table.make_stale(Doubt::Keys, "its engine is changed, and it had foreign keys");
        }
        table.engine.clone_from(engine);
        table.without_rows = engine::without_rows(engine);
    }
}

/// What the columns are converted to, and the table's new default, if the statement names them.
fn charsets(
    schema: &Schema,
    session: &Session,
    table: &mut Table,
    clauses: &Alteration,
) -> (Option<Collated>, Option<Collated>) {
    let (convert_to, options) = (&clauses.convert_to, &clauses.options.charset);
    let converted = (!convert_to.is_empty())
        .then(|| collation::of_conversion(&schema.context, session, convert_to, table));
    let default = (!options.is_empty()).then(|| {
        let current = converted.clone().unwrap_or_else(|| Collated::of_table(table));
        let database = Collated::of_database(&schema.context, &table.name.database);
        collation::of_options(session, options, &current, &database)
    });
    if converted.as_ref().zip(default.as_ref()).is_some_and(|(a, b)| a.charset != b.charset) {
        // MariaDB converts to the one and keeps the other. MySQL 8 refuses. MySQL 5.7 takes two names only if
        // CONVERT TO comes last, and that then sets both.
        let is_certain = session.mariadb || !options.iter().any(collation::Clause::is_default);
        let doubt = if is_certain { Doubt::Rows } else { Doubt::Columns };
        table.make_stale(doubt, "the statement names two character sets");
        if !session.mariadb {
            return (converted, None);
        }
    }
    (converted, default)
}

/// Foreign keys follow the columns that they refer to, even those of a stale table.
fn rename_parent_columns(edit: &mut Edit<'_>, parent: &TableName, clauses: &Alteration) {
    let changed = clauses.columns.iter();
    let changed = changed.filter_map(|change| Some((change.old_name.as_ref()?, &change.spec.name)));
    let renamed = clauses.renamed_columns.iter().map(|(from, to, _)| (from, to));
    let renames: Vec<_> = changed.chain(renamed).filter(|(from, to)| from != to).collect();
    if renames.is_empty() {
        return;
    }
    let adds_keys = clauses.keys.iter().any(|key| matches!(key, Key::Foreign(_)));
    for child in
        edit.names_where(|table| table.foreign_keys.iter().any(|key| key.parent == *parent))
    {
        let Some(child) = edit.table_mut(&child) else { continue };
        if adds_keys && child.name == *parent {
            child.make_stale(
                Doubt::Keys,
                "it refers to itself, and gets a foreign key while a column is renamed",
            );
        }
        let keys = child.foreign_keys.iter_mut().filter(|key| key.parent == *parent);
        for column in keys.flat_map(|key| &mut key.parent_columns) {
            if let Some((_, to)) = renames.iter().find(|(from, _)| same(from, column)) {
                column.clone_from(to);
            }
        }
    }
}
