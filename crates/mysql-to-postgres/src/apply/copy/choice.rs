//! Chooses the tables of a round.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};

use super::setback::Setbacks;
use super::snapshot::Snapshot;
use crate::Error;
use crate::apply::replica::Replica;
use crate::layout::{Layout, Type};
use crate::schema::{Cause, Kind, Schema, Table, TableName};

/// A round takes no further tables beyond this size. So a restart loses little, and the donor's snapshots stay short.
const ROUND_BYTES: u64 = 1 << 30;
/// In other character sets, two keys of the source can be the same text in Unicode. One would replace the other.
const ONE_TO_ONE: [&str; 5] = ["utf8mb4", "utf8mb3", "utf8", "latin1", "ascii"];

/// A table to copy.
pub(in crate::apply) struct Wanted {
    pub name: TableName,
    /// Its index in the export.
    pub exported: usize,
    pub bytes: u64,
    pub layout: Layout,
    /// The quoted name of the table that it will replace.
    pub replaces: Option<String>,
    /// It keeps changing, so it is not read from this snapshot.
    pub in_ranges: bool,
}

pub(in crate::apply) struct Choice {
    /// Those that are read whole come first. Otherwise a table follows those that cascade to it.
    pub tables: Vec<Wanted>,
    /// The number and the size of the tables that are left to later rounds.
    pub deferred: (u64, u64),
}

impl Choice {
    pub fn sizes(&self) -> Vec<u64> {
        self.tables.iter().map(|one| one.bytes).collect()
    }
}

/// Whether the table can be loaded in ranges.
pub(super) fn allows_ranges(table: &Table, layout: &Layout) -> bool {
    let is_distinct = |at: &usize| match &table.columns[*at].kind {
        Kind::Text { charset, .. } if layout.columns[*at].kind != Type::Bytea => {
            ONE_TO_ONE.contains(&charset.as_str())
        }
        _ => true,
    };
    !layout.key.is_empty() && layout.key.iter().all(is_distinct)
}

/// The tables that a foreign key of `child` cascades from.
fn parents<'a>(
    schema: &'a Schema,
    child: &TableName,
) -> impl Iterator<Item = &'a TableName> + use<'a> {
    let keys = schema.tables.get(child).into_iter().flat_map(|table| &table.foreign_keys);
    keys.filter(|key| key.cascades()).map(|key| &key.parent)
}

pub(super) fn ancestors<'a>(schema: &'a Schema, child: &TableName) -> BTreeSet<&'a TableName> {
    let (mut found, mut open) = (BTreeSet::new(), Vec::from_iter(parents(schema, child)));
    while let Some(table) = open.pop() {
        if found.insert(table) {
            open.extend(parents(schema, table));
        }
    }
    found
}

/// Keeps together the tables that cascades connect, and puts the smallest groups first.
fn groups(schema: &Schema, tables: Vec<Wanted>) -> Vec<Vec<Wanted>> {
    let mut neighbors: BTreeMap<TableName, Vec<TableName>> = BTreeMap::new();
    for one in &tables {
        for parent in parents(schema, &one.name) {
            neighbors.entry(parent.clone()).or_default().push(one.name.clone());
            neighbors.entry(one.name.clone()).or_default().push(parent.clone());
        }
    }
    let mut left: BTreeMap<TableName, Wanted> =
        tables.into_iter().map(|one| (one.name.clone(), one)).collect();
    let mut all = Vec::new();
    while let Some(first) = left.keys().next().cloned() {
        let (mut group, mut open) = (Vec::new(), vec![first]);
        while let Some(name) = open.pop() {
            let Some(one) = left.remove(&name) else { continue };
            group.push(one);
            open.extend(neighbors.remove(&name).unwrap_or_default());
        }
        all.push(group);
    }
    all.sort_by_cached_key(|group| group.iter().map(|one| one.bytes).sum::<u64>());
    all
}

/// The applier may be beyond the snapshot. A table that it has under another name by now is left to the next round.
fn needs_copy(replica: &Replica, name: &TableName) -> bool {
    replica.position.is_none()
        || replica.catalog.schema.tables.get(name).map_or(
            replica.catalog.incomplete.is_some(),
            |table| {
                table.why_stale().is_some()
                    && table.lost.as_ref().is_none_or(|lost| lost.cause != Cause::Differs)
            },
        )
}

/// A table that cannot be copied from this snapshot gets a setback.
pub(in crate::apply) async fn choose(
    replica: &Replica,
    snapshot: &Snapshot,
    setbacks: &mut Setbacks,
    need_parents: &BTreeSet<TableName>,
) -> Result<Choice, Error> {
    let Snapshot { export, schema, refusals, .. } = snapshot;
    let stale =
        need_parents.iter().filter(|name| needs_copy(replica, name) && !setbacks.holds(name));
    let helpers: BTreeSet<&TableName> = stale.flat_map(|name| ancestors(schema, name)).collect();
    let mut tables = Vec::new();
    for (exported, one) in export.tables.iter().enumerate() {
        let name = schema.context.table_name(&one.database, &one.name);
        let Some(table) =
            schema.tables.get(&name).filter(|table| replica.selection.replicates(table))
        else {
            continue;
        };
        if !(needs_copy(replica, &name) || helpers.contains(&name)) || setbacks.holds(&name) {
            continue;
        }
        let is_stale =
            |name: &&TableName| schema.tables.get(name).is_some_and(|table| table.stale.is_some());
        let changing = [&name].into_iter().chain(ancestors(schema, &name)).find(is_stale).cloned();
        let layout = match (refusals.get(&name), changing) {
            (Some(why), _) => Err(Error::Refused(why.clone())),
            (None, Some(changing)) => Err(Coded::new(
                Code::SEED_CHANGED,
                format!("table {name} waits for a pause in the DDL on {changing}"),
            )
            .into()),
            (None, None) => export
                .reader(one)
                .map_err(|error| error.to_string())
                .and(Layout::of(table, &replica.selection))
                .map_err(Error::Refused),
        };
        let replaces = replica.catalog.layouts.get(&name).map(Layout::quoted);
        match layout {
            Ok(layout) => {
                let in_ranges = setbacks.keeps_changing(&name) && allows_ranges(table, &layout);
                tables.push(Wanted {
                    name,
                    exported,
                    bytes: one.bytes,
                    layout,
                    replaces,
                    in_ranges,
                });
            }
            Err(error) => setbacks.add(&name, error.coded(), Duration::ZERO),
        }
    }
    leave_out_taken_names(replica, &mut tables, setbacks).await?;
    let (mut choice, mut total) = (Choice { tables: Vec::new(), deferred: (0, 0) }, 0);
    for group in groups(schema, tables) {
        let bytes: u64 = group.iter().map(|one| one.bytes).sum();
        total += bytes;
        if choice.tables.is_empty() || total <= ROUND_BYTES {
            choice.tables.extend(group);
        } else {
            choice.deferred = (choice.deferred.0 + group.len() as u64, choice.deferred.1 + bytes);
        }
    }
    choice.tables.sort_by_cached_key(|one| (one.in_ranges, ancestors(schema, &one.name).len()));
    Ok(choice)
}

async fn leave_out_taken_names(
    replica: &Replica,
    tables: &mut Vec<Wanted>,
    setbacks: &mut Setbacks,
) -> Result<(), Error> {
    let new: Vec<String> =
        tables.iter().filter(|one| one.replaces.is_none()).map(|one| one.layout.quoted()).collect();
    let taken = "SELECT name FROM unnest($1::text[]) name WHERE to_regclass(name) IS NOT NULL";
    for row in replica.session.query(taken, &[&new]).await? {
        let name: String = row.try_get(0)?;
        let mut own = replica.catalog.layouts.values().chain(&replica.catalog.dropped);
        let why = match own.any(|layout| layout.quoted() == name) {
            true => Error::Blocked(format!("the old table {name} is not dropped or renamed yet")),
            false => Error::Refused(format!(
                "{name} exists already, and the agent did not create it: drop or rename it, or exclude the table"
            )),
        };
        for one in tables.extract_if(.., |one| one.layout.quoted() == name) {
            setbacks.add(&one.name, why.coded(), Duration::ZERO);
        }
    }
    Ok(())
}
