//! What ALTER TABLE does to the keys that a table has.

use super::alter_columns::Source;
use super::charset::same;
use super::keys;
use super::parse::{Alteration, Dropped, Key};
use super::session::Session;
use super::{Doubt, IndexKind, Table, engine};

/// Drops and renames keys.
pub fn drop_and_rename(session: &Session, table: &mut Table, clauses: &Alteration) {
    // When MariaDB copies the table, DROP CONSTRAINT leaves a foreign key in place. These clauses never make it copy.
    let only_drops_keys = clauses.count == clauses.drops.len()
        && clauses
            .drops
            .iter()
            .all(|(what, name, _)| *what != Dropped::Column && !same(name, "PRIMARY"));
    for (what, name, if_exists) in &clauses.drops {
        let foreign = table.foreign_keys.iter().any(|key| same(&key.name, name));
        if session.mariadb && *what == Dropped::Constraint && foreign && !only_drops_keys {
            table.make_stale(
                Doubt::Keys,
                format!("DROP CONSTRAINT may have kept foreign key {name}"),
            );
        }
        match what {
            Dropped::Column => {}
            Dropped::Check => drop(table.checks.remove(&name.to_lowercase())),
            Dropped::ForeignKey => drop_foreign_key(table, name, *if_exists),
            Dropped::Constraint => drop_constraint(session, table, name, *if_exists),
            Dropped::Index => {
                if let Some(position) = find_index(table, name, *if_exists) {
                    table.indexes.remove(position);
                }
            }
        }
    }
    let renames = clauses.renamed_indexes.iter();
    let renames: Vec<_> =
        renames.map(|(from, to, opt)| (find_index(table, from, *opt), to)).collect();
    for (position, to) in renames {
        if let Some(index) = position.and_then(|position| table.indexes.get_mut(position)) {
            index.name.clone_from(to);
            index.details.implicit = Some(false);
        }
    }
}

/// Makes the table stale if the name may be that of another unique index than it seems.
fn find_index(table: &mut Table, name: &str, if_exists: bool) -> Option<usize> {
    let position = table.indexes.iter().position(|index| same(&index.name, name));
    let mistakable = table.indexes.iter().any(|index| {
        let stem = index.name.rsplit_once('_').map_or("", |(stem, _)| stem);
        index.details.name_uncertain
            && index.kind == IndexKind::Unique
            && (keys::is_numbered(name, &index.name) || keys::is_numbered(name, stem))
    });
    if mistakable || position.is_none() && !if_exists && !table.plain_indexes_uncertain {
        table.make_stale(Doubt::Keys, format!("it is not certain which index is called {name}"));
    }
    position
}

fn drop_foreign_key(table: &mut Table, name: &str, if_exists: bool) {
    let count = table.foreign_keys.len();
    table.foreign_keys.retain(|key| !same(&key.name, name));
    let dropped = count - table.foreign_keys.len();
    if dropped > 1 || dropped == 0 && !if_exists && table.engine == engine::INNODB {
        table.make_stale(
            Doubt::Keys,
            format!("it is not certain which foreign key is called {name}"),
        );
    }
}

/// MySQL refuses an ambiguous name. MariaDB prefers a foreign key to a unique index.
fn drop_constraint(session: &Session, table: &mut Table, name: &str, if_exists: bool) {
    let foreign = table.foreign_keys.iter().any(|key| same(&key.name, name));
    let index = table.indexes.iter().find(|index| same(&index.name, name));
    let unique = index.is_some_and(|index| index.kind != IndexKind::Plain);
    let other = index.is_some_and(|index| index.kind == IndexKind::Other);
    let check = table.checks.remove(&name.to_lowercase());
    let may_be_check = check || keys::is_generated_check(name);
    if session.mariadb && may_be_check && (foreign || unique) || check && other {
        table.make_stale(Doubt::Keys, format!("several constraints are called {name}"));
    } else if foreign {
        drop_foreign_key(table, name, false);
    } else if !check {
        // MariaDB names a column's CHECK after the column.
        let optional = if_exists || may_be_check || table.position(name).is_some();
        if let Some(position) = find_index(table, name, optional).filter(|_| unique) {
            table.indexes.remove(position);
        }
    }
}

/// The keys to add, without those that IF NOT EXISTS cancels. `table` has had its drops.
pub fn additions(old: &Table, table: &mut Table, clauses: &Alteration) -> Vec<Key> {
    let mut keys: Vec<Key> = Vec::new();
    for key in &clauses.keys {
        let exists = match key {
            Key::Index(index) if index.if_not_exists => {
                let name = index.name.as_ref().or(index.columns.first()).map_or("", |name| name);
                let name = if index.primary { "PRIMARY" } else { name };
                if table.plain_indexes_uncertain && index.kind == IndexKind::Unique {
                    table.make_stale(
                        Doubt::Keys,
                        format!("it is not certain whether index {name} existed"),
                    );
                }
                let named =
                    |other: &Option<String>| other.as_ref().is_some_and(|other| same(other, name));
                let earlier =
                    keys.iter().any(|key| matches!(key, Key::Index(one) if named(&one.name)));
                earlier || table.indexes.iter().any(|other| same(&other.name, name))
            }
            Key::Foreign(foreign) if foreign.if_not_exists => {
                let name = foreign.name.as_ref().or(foreign.index_name.as_ref());
                let has = |table: &Table| {
                    name.is_some_and(|name| {
                        table.foreign_keys.iter().any(|key| same(&key.name, name))
                    })
                };
                if name.is_none() || has(old) != has(table) {
                    table.make_stale(
                        Doubt::Keys,
                        "it is not certain whether a foreign key was added",
                    );
                }
                // The index has its own IF NOT EXISTS.
                table.plain_indexes_uncertain = true;
                has(table)
            }
            _ => false,
        };
        if !exists {
            keys.push(key.clone());
        }
    }
    keys
}

/// Gives the columns of keys and expressions their new names. An index loses those that are dropped, unless a new
/// column takes the name.
pub fn follow_columns(old: &Table, table: &mut Table, sources: &[Source]) {
    let names: Vec<(String, String)> = (table.columns.iter().zip(sources))
        .map(|(column, source)| {
            let before = source.old.and_then(|at| old.columns.get(at)).unwrap_or(column);
            (before.name.clone(), column.name.clone())
        })
        .collect();
    let new_name = |name: &String| Some(names.iter().find(|(old, _)| same(old, name))?.1.clone());
    let origin_unknown = table.indexes.iter().any(|index| index.details.implicit.is_none());
    table.indexes.retain_mut(|index| {
        let count = index.columns.len();
        index.columns = index.columns.iter().filter_map(new_name).collect();
        // What is left of it may be the start of another index.
        table.plain_indexes_uncertain |=
            origin_unknown && (1..count).contains(&index.columns.len());
        count == 0 || !index.columns.is_empty()
    });
    let mut lost = false;
    for name in table.foreign_keys.iter_mut().flat_map(|key| &mut key.columns) {
        match new_name(name) {
            Some(new) => *name = new,
            None => lost = true,
        }
    }
    let is_added = |name: &String| {
        let mut all = names.iter().zip(sources);
        all.any(|((_, new), source)| source.old.is_none() && same(new, name))
    };
    for column in table.columns.iter_mut().filter(|column| column.generated.is_some()) {
        lost |= column.inputs.iter().any(is_added);
        column.inputs =
            column.inputs.iter().filter_map(new_name).map(|n| n.to_lowercase()).collect();
    }
    if lost {
        table.make_stale(
            Doubt::Keys,
            "a foreign key or a generated column has lost one of its columns",
        );
    }
}
