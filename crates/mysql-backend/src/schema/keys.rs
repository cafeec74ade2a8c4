//! Adds indexes and foreign keys under the names that the server gives them.

use super::charset::same;
use super::parse::{ForeignKeySpec, IndexSpec, Key};
use super::session::Session;
use super::{Doubt, ForeignKey, Index, IndexDetails, IndexKind, Schema, Table, TableName, engine};

/// More keys than a server allows in a table, by far.
const KEYS_MAX: usize = 1024;

/// Whether `name` is `base`, or `base` with a number as in `a_2`.
pub fn is_numbered(name: &str, base: &str) -> bool {
    let numbered = name.rsplit_once('_').filter(|(_, number)| number.parse::<u8>().is_ok());
    same(name, base) || numbered.is_some_and(|(stem, _)| same(stem, base))
}

/// Whether the server may have given this name to a CHECK constraint.
pub fn is_generated_check(name: &str) -> bool {
    let stem = name.trim_end_matches(|letter: char| letter.is_ascii_digit()).to_lowercase();
    stem.len() < name.len() && (stem.ends_with("_chk_") || stem == "constraint_")
}

/// The highest N among the foreign keys named `TABLE_ibfk_N`.
pub fn last_number(table: &Table) -> u64 {
    let prefix = format!("{}_ibfk_", table.name.name);
    let numbers = table.foreign_keys.iter().filter_map(|key| key.name.strip_prefix(&prefix));
    let numbers = numbers.filter(|number| !number.starts_with('0'));
    numbers.filter_map(|number| number.parse::<u32>().ok()).max().unwrap_or(0).into()
}

/// Adds `keys` to a table that has its final columns. Unnamed foreign keys are numbered after `number`.
pub fn add(schema: &Schema, session: &Session, table: &mut Table, keys: &[Key], mut number: u64) {
    let checks = keys.iter().filter(|key| matches!(key, Key::Check(_))).count();
    if keys.len() - checks > KEYS_MAX {
        return table.make_stale(Doubt::Keys, "the statement has too many keys");
    }
    // Each with the stem of its name, if the server is to name it.
    let mut indexes: Vec<_> = table.indexes.drain(..).map(|index| (index, None)).collect();
    for key in keys {
        let (spec, implicit) = match key {
            Key::Index(spec) => (spec.clone(), false),
            Key::Foreign(spec) => {
                add_foreign_key(schema, session, table, spec, &mut number);
                let name = spec.name.clone().or_else(|| spec.index_name.clone());
                (IndexSpec { name, ..IndexSpec::on(IndexKind::Plain, spec.columns.clone()) }, true)
            }
            Key::Check(name) => {
                let given = name.iter().filter(|name| !is_generated_check(name));
                table.checks.extend(given.map(|name| name.to_lowercase()));
                continue;
            }
            Key::Period(columns) => {
                forbid_null(table, columns);
                continue;
            }
        };
        let (mut index, stem) = index(table, &spec);
        // SHOW CREATE TABLE lists all indexes, and not which are implicit.
        index.details.implicit = Some(implicit);
        if session.from_show_create && index.kind == IndexKind::Plain {
            index.details.implicit = None;
        }
        if !(session.from_show_create && implicit) {
            indexes.push((index, stem));
        }
    }
    if !session.from_show_create && indexes.len() > 1 {
        drop_superseded(table, &mut indexes, keys);
    }
    name_indexes(table, indexes);
    let primary = table.indexes.iter().find(|index| index.name == "PRIMARY");
    forbid_null(table, &primary.map(|index| index.columns.clone()).unwrap_or_default());
    sort(table);
}

/// Puts the keys into an order that does not depend on how they came about.
pub fn sort(table: &mut Table) {
    table.indexes.sort_by_cached_key(|index| (index.kind as u8, index.name.to_lowercase()));
    table.foreign_keys.sort_by(|a, b| a.name.cmp(&b.name));
}

fn forbid_null(table: &mut Table, names: &[String]) {
    for column in &mut table.columns {
        column.nullable &= !names.iter().any(|name| same(name, &column.name));
    }
}

/// The names as the table declares them.
fn declared(table: &Table, names: &[String]) -> Option<Vec<String>> {
    let find = |name: &String| table.columns.iter().find(|column| same(&column.name, name));
    names.iter().map(|name| Some(find(name)?.name.clone())).collect()
}

fn own_columns(table: &mut Table, names: &[String]) -> Vec<String> {
    declared(table, names).unwrap_or_else(|| {
        table.make_stale(Doubt::Columns, "a key has a column that is not known");
        names.to_vec()
    })
}

fn index(table: &mut Table, spec: &IndexSpec) -> (Index, Option<String>) {
    let columns = own_columns(table, &spec.columns);
    let mut name = spec.name.clone().filter(|name| !name.is_empty());
    if spec.primary || spec.kind == IndexKind::Primary {
        name = Some("PRIMARY".to_owned());
    }
    let first = columns.first().filter(|_| !spec.functional);
    let stem = name.is_none().then(|| first.map_or("functional_index", |name| name).to_owned());
    let details =
        IndexDetails { partial: spec.partial, hashed: spec.hashed, ..IndexDetails::default() };
    (Index { name: name.unwrap_or_default(), kind: spec.kind, columns, details }, stem)
}

/// Whether an index of unknown origin has the columns and the name that a foreign key would have given it.
fn looks_implicit(table: &Table, index: &Index) -> bool {
    table.foreign_keys.iter().filter(|key| key.columns == index.columns).any(|key| {
        key.name == index.name
            || key.name.contains("_ibfk_")
                && index.columns.first().is_some_and(|first| is_numbered(&index.name, first))
    })
}

/// The server drops an implicit index that is the start of another. Of two equal ones it keeps the later.
fn drop_superseded(table: &mut Table, indexes: &mut Vec<(Index, Option<String>)>, keys: &[Key]) {
    let added = keys.iter().filter(|key| matches!(key, Key::Index(_) | Key::Foreign(_))).count();
    let first_new = indexes.len().saturating_sub(added);
    let mut kept: Vec<(Index, Option<String>)> = Vec::new();
    for (at, (index, stem)) in indexes.drain(..).enumerate() {
        let mut redundant = false;
        kept.retain(|(earlier, _)| {
            let candidate = |short: &Index, long: &Index| {
                short.details.implicit != Some(false)
                    && long.kind != IndexKind::Other
                    && long.columns.starts_with(&short.columns)
            };
            let (old_is_spare, new_is_spare) =
                (candidate(earlier, &index), candidate(&index, earlier));
            // Among old indexes of unknown origin, an implicit one would be gone already.
            let settled =
                at < first_new && [earlier, &index].iter().any(|i| i.details.implicit.is_none());
            if redundant || settled || !(old_is_spare || new_is_spare) {
                return true;
            }
            let partial = earlier.details.partial || index.details.partial;
            table.plain_indexes_uncertain |=
                partial || old_is_spare && earlier.details.implicit.is_none();
            let implicit =
                earlier.details.implicit.unwrap_or_else(|| looks_implicit(table, earlier));
            let drops_old = old_is_spare && implicit && !partial;
            redundant = new_is_spare && !drops_old && !partial;
            !drops_old
        });
        if !redundant {
            kept.push((index, stem));
        }
    }
    *indexes = kept;
}

fn name_indexes(table: &mut Table, indexes: Vec<(Index, Option<String>)>) {
    for (mut index, stem) in indexes {
        let taken = |name: &str| table.indexes.iter().position(|other| same(&other.name, name));
        if let Some(stem) = stem {
            let numbered = (2..).map(|number| format!("{stem}_{number}"));
            let mut names = [stem.clone()].into_iter().chain(numbered);
            let free = names.find(|name| taken(name).is_none() && !same(name, "PRIMARY"));
            index.name = free.unwrap_or_default();
            // The server shortens a long name before it adds a number.
            let shortened = index.name != stem && stem.len() > 60;
            index.details.name_uncertain = table.plain_indexes_uncertain || shortened;
        } else if let Some(position) = taken(&index.name) {
            let earlier = table.indexes.remove(position);
            if earlier.kind != IndexKind::Plain || !table.plain_indexes_uncertain {
                table.make_stale(
                    Doubt::Keys,
                    format!("index {} was thought to exist already", index.name),
                );
            }
        }
        table.indexes.push(index);
    }
}

fn add_foreign_key(
    schema: &Schema,
    session: &Session,
    table: &mut Table,
    spec: &ForeignKeySpec,
    number: &mut u64,
) {
    // Other engines only make the index.
    if table.engine != engine::INNODB && !session.from_show_create {
        return;
    }
    let given = spec.name.clone().or_else(|| spec.index_name.clone().filter(|_| session.mariadb));
    let name = given.filter(|name| !name.is_empty()).unwrap_or_else(|| {
        if session.mariadb && session.version >= 120_100 {
            table.make_stale(Doubt::Keys, "this version of MariaDB names foreign keys differently");
        }
        *number += 1;
        format!("{}_ibfk_{number}", table.name.name)
    });
    let database = spec.parent_database.as_deref().unwrap_or(&table.name.database);
    let parent = session.table_name(Some(database), &spec.parent);
    let known = if parent == table.name { Some(&*table) } else { schema.tables.get(&parent) };
    let parent_columns = match known {
        // MySQL takes the primary key.
        Some(known) if spec.parent_columns.is_empty() && !session.mariadb => {
            let primary = known.indexes.iter().find(|index| index.kind == IndexKind::Primary);
            primary.filter(|_| known.stale.is_none()).map(|index| index.columns.clone())
        }
        Some(known) if !session.from_show_create => declared(known, &spec.parent_columns),
        _ => None,
    };
    let parent_columns = parent_columns.unwrap_or_else(|| spec.parent_columns.clone());
    let columns = own_columns(table, &spec.columns);
    if parent_columns.len() != columns.len() {
        table.make_stale(
            Doubt::Keys,
            format!("foreign key {name} does not name the parent's columns"),
        );
    }
    if table.foreign_keys.iter().any(|key| key.name == name) {
        table.make_stale(Doubt::Keys, format!("foreign key {name} was thought to exist already"));
    }
    let (on_delete, on_update) = (spec.on_delete, spec.on_update);
    let key = ForeignKey {
        name,
        columns,
        parent,
        parent_columns,
        on_delete,
        on_update,
        unchecked: false,
    };
    table.foreign_keys.push(key);
}

/// Gives a table its new name. Foreign keys that the server has named follow it.
pub fn rename_table(table: &mut Table, to: &TableName) {
    let prefix = format!("{}_ibfk_", table.name.name);
    for key in &mut table.foreign_keys {
        if let Some(number) = key.name.strip_prefix(&prefix).filter(|number| !number.is_empty()) {
            key.name = format!("{}_ibfk_{number}", to.name);
        }
    }
    table.name = to.clone();
    sort(table);
}
