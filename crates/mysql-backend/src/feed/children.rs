//! Decides what a feed's [`foreign_keys`](super::foreign_keys) lines say: which tables cascades change, whether an index can
//! follow that exactly, and what DDL has done to their rows.

use std::collections::BTreeSet;

use plimsoll_mysql::changes::Table as Logged;
use wal::{ClusterId, Lsn, Timestamp};

use super::cascades::Cascades;
use super::catch_up::CatchUp;
use super::comparison::Comparison;
use super::definitions::CascadingKey;
use super::described::declared_key;
use super::foreign_keys::{Attempt, Child, ForeignKey, Keys, Moved, Source, Step};
use super::{Definitions, Mask, Shape, Tables, declared};
use crate::schema::{Action, Change, Column, Ddl, Doubt, Kind, Origin, Table, TableName};

/// One feed's last description.
#[derive(Default)]
pub(super) struct Children {
    /// The definitions have changed since.
    pub is_outdated: bool,
    announced: Option<Vec<Child>>,
    empty: BTreeSet<TableName>,
    gone: Vec<TableName>,
    moved: Vec<Moved>,
}

/// What a description depends on.
pub(super) struct Feed<'a> {
    pub tables: &'a Tables,
    pub shape: &'a Shape,
    pub definitions: &'a Definitions,
    pub catch_up: Option<&'a CatchUp>,
    pub attempt: Option<&'a Attempt>,
}

impl Children {
    /// Call with each row.
    pub fn wrote(&mut self, table: &Logged, definitions: &Definitions) {
        if !self.empty.is_empty() {
            self.empty.remove(&definitions.fold(&table.database, &table.name));
        }
    }

    /// Call after the definitions have followed the DDL.
    pub fn follow(&mut self, ddl: &Ddl, feed: &Feed<'_>) {
        let is_selected = |name: &TableName| feed.tables.wants_name(&name.database, &name.name);
        let mut empty = Vec::new();
        let Some(changes) = feed.definitions.take_changes() else {
            self.gone.extend(ddl.tables.iter().map(|it| feed.definitions.fold(&it.0, &it.1)));
            return self.empty.clear();
        };
        for change in &changes {
            let names = change.before.iter().chain(&change.after).map(|table| &table.name);
            self.gone.extend(names.filter(|name| is_selected(name)).cloned());
            // A new table is empty, whatever its keys are called.
            let is_new = |it: &Table| change.before.is_none() && it.doubt == Doubt::Keys;
            let is_known =
                |it: &&Table| is_selected(&it.name) && (it.why_stale().is_none() || is_new(it));
            let Some(after) = change.after.as_ref().filter(is_known).filter(|_| !change.adds_rows)
            else {
                continue;
            };
            match &change.before {
                Some(before) if !change.emptied && !self.empty.contains(&before.name) => {
                    self.moved.extend(moved((before, after), change, feed.shape));
                }
                _ => empty.push(after.name.clone()),
            }
        }
        self.empty.retain(|name| !self.gone.contains(name));
        self.empty.extend(empty);
    }

    /// The line, or nothing if the reader knows it all.
    pub fn line(
        &mut self,
        feed: &Feed<'_>,
        cluster: ClusterId,
        (lsn, step, time): (Option<Lsn>, Step, Option<Timestamp>),
    ) -> Vec<u8> {
        self.is_outdated = false;
        let context = feed.definitions.in_recorded(|tracked| {
            let it = tracked.context();
            ((it.mariadb, it.defers_cascades()), it.logs_cascades(), it.lower_case_names)
        });
        let (server, logs_cascades, folds_names) = context.unwrap_or_default();
        let mut children = if logs_cascades { Vec::new() } else { feed.children(server) };
        for child in &mut children {
            let name = (&child.table.database, &child.table.name);
            child.is_read =
                step == Step::Snapshot || feed.catch_up.is_some_and(|it| it.reads_whole(name));
            child.is_empty = self.empty.contains(&child.table);
        }
        if self.gone.is_empty() && self.announced.as_ref() == Some(&children) {
            return Vec::new();
        }
        let keys = Keys {
            cluster: cluster.to_string(),
            at: lsn.map_or(0, Lsn::get),
            step,
            time: time.map_or(0, Timestamp::bits),
            in_snapshot: step == Step::Snapshot || feed.catch_up.is_some(),
            attempt: feed.attempt.cloned().unwrap_or_default(),
            folds_names,
            gone: std::mem::take(&mut self.gone),
            moved: std::mem::take(&mut self.moved),
            children,
        };
        let mut line = serde_json::to_vec(&keys).expect("plain data, written to memory");
        line.push(b'\n');
        self.announced = Some(keys.children);
        line
    }
}

/// `None` if rows are gone, or have another key.
fn moved((before, after): (&Table, &Table), change: &Change, shape: &Shape) -> Option<Moved> {
    if change.removed.is_some() || change.origins.len() != after.columns.len() {
        return None;
    }
    let old = |at: usize| match change.origins[at] {
        Origin::Column(old) => before.columns.get(old),
        _ => None,
    };
    let old_name = |name: &str| Some(old(after.position(name)?)?.name.as_str());
    let key: Vec<_> = declared_key(after).into_iter().map(old_name).collect::<Option<_>>()?;
    let source = |at: usize, column: &Column| {
        let mask = shape.masks.of_column(&after.name, &column.name);
        if let Origin::Filled(value) = &change.origins[at] {
            let json = shape.filled(column, value, mask).map(|it| serde_json::to_string(&it));
            return json.and_then(Result::ok).map_or(Source::Unknown, Source::Value);
        }
        let is_same = |old: &&Column| {
            shape.masks.of_column(&before.name, &old.name) == mask
                && has_same_form(&old.kind, &column.kind, shape)
        };
        old(at).filter(is_same).map_or(Source::Unknown, |old| Source::Column(old.name.clone()))
    };
    let columns = after.columns.iter().enumerate().filter(|(_, it)| is_shown(after, it, shape));
    (key == declared_key(before)).then(|| Moved {
        from: before.name.clone(),
        to: after.name.clone(),
        columns: columns.map(|(at, it)| (it.name.clone(), source(at, it))).collect(),
    })
}

fn is_shown(table: &Table, column: &Column, shape: &Shape) -> bool {
    shape.masks.of_column(&table.name, &column.name) != Some(Mask::Excluded)
}

/// Whether equal values of the two types are the same JSON.
fn has_same_form(one: &Kind, other: &Kind, shape: &Shape) -> bool {
    match (one, other) {
        (Kind::Integer { bytes: one, .. }, Kind::Integer { bytes: other, .. }) => {
            (*one == 8) == (*other == 8)
        }
        (Kind::Decimal { scale: one, .. }, Kind::Decimal { scale: other, .. }) => one == other,
        (Kind::Text { charset: one, .. }, Kind::Text { charset: other, .. }) => {
            shape.convert_charsets || one == other
        }
        (Kind::Binary { fixed: false, .. }, Kind::Binary { fixed: false, .. })
        | (Kind::Enum(_), Kind::Enum(_)) => true,
        _ => one == other,
    }
}

impl Feed<'_> {
    fn children(&self, (mariadb, defers_cascades): (bool, bool)) -> Vec<Child> {
        let all = self.definitions.cascading_keys().unwrap_or_default();
        let names = all.iter().map(|key| &key.child);
        let names: BTreeSet<_> =
            names.filter(|it| self.tables.wants_name(&it.database, &it.name)).collect();
        let cascades = Cascades::new(self.tables.clone(), self.shape.masks.all(), false);
        let missed = cascades.missed(&all, defers_cascades);
        let one = |name: &TableName| {
            let mut child = Child { table: name.clone(), ..Child::default() };
            let unfit = self.describe(&mut child, &all, mariadb).err();
            child.unfit = missed.get(name).map(|why| (*why).to_owned()).or(unfit);
            child
        };
        names.into_iter().map(one).collect()
    }

    /// Its foreign keys are filled in even if it fails.
    fn describe(
        &self,
        child: &mut Child,
        all: &[CascadingKey],
        mariadb: bool,
    ) -> Result<(), String> {
        let own = all.iter().filter(|it| it.child == child.table);
        child.foreign_keys = own.map(ForeignKey::of).collect();
        let columns = child.foreign_keys.iter().flat_map(|key| &key.columns);
        let table = self.definitions.with_collations(&child.table, &Vec::from_iter(columns));
        let table = table.ok_or("its definition at this position is not known")?;
        let column = |name: &str| {
            let found = table.position(name).map(|at| &table.columns[at]);
            found.filter(|it| is_shown(&table, it, self.shape))
        };
        let shown = table.columns.iter().filter(|it| is_shown(&table, it, self.shape));
        child.columns = shown.clone().map(|it| it.name.clone()).collect();
        child.key = declared_key(&table).into_iter().map(str::to_owned).collect();
        child.ending = declared::ending(&table, self.shape, mariadb);
        let referring = all.iter().filter(|it| it.key.parent == table.name);
        let referred = referring.flat_map(|it| &it.key.parent_columns);
        child.needed = referred.filter_map(|name| Some(column(name)?.name.clone())).collect();
        for key in &mut child.foreign_keys {
            let parent = self.definitions.as_followed(&key.parent);
            let updates = key.on_delete == Action::SetNull || key.on_update != Action::Restrict;
            child.is_updated |= updates;
            for (name, other) in key.columns.iter_mut().zip(&key.parent_columns) {
                let own = column(name).ok_or_else(|| format!("its column {name} is excluded"))?;
                let other = parent.as_ref().and_then(|it| it.columns.get(it.position(other)?));
                key.comparisons.push(self.comparison(own, other)?);
                let reads = |it: &&Column| updates && it.inputs.contains(&name.to_lowercase());
                if let Some(generated) = shown.clone().find(reads) {
                    return Err(format!("its column {} is generated from {name}", generated.name));
                }
                name.clone_from(&own.name);
                child.needed.insert(own.name.clone());
            }
        }
        child.needed.extend(child.key.clone());
        match child.key.iter().find(|name| column(name).is_none()) {
            Some(name) => Err(format!("column {name} of its primary key is excluded")),
            None if child.key.is_empty() => Err("it has no primary key".to_owned()),
            None => Ok(()),
        }
    }

    /// The account may not see the parent.
    fn comparison(&self, own: &Column, parent: Option<&Column>) -> Result<Comparison, String> {
        let is_like = |parent: &Column| {
            // The server compares the numbers of labels.
            has_same_form(&own.kind, &parent.kind, self.shape)
                && (!matches!(own.kind, Kind::Enum(_)) || own.kind == parent.kind)
                && (parent.collation.is_none() || own.collation == parent.collation)
        };
        let name = &own.name;
        let comparison = Comparison::of(own).ok_or_else(|| {
            let collation = own.collation.as_deref().unwrap_or("an unknown collation");
            format!("only the server can compare its column {name}, in {collation}")
        })?;
        match parent.is_none_or(is_like) {
            true => Ok(comparison),
            false => Err(format!("its column {name} has another type than the parent's")),
        }
    }
}
