//! The foreign key cascades that a row's change causes, where the server does not log their rows.
//!
//! MySQL 9.6 and later log those rows, and say so with a flag. MariaDB and older MySQL do not.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io::{self, Write};
use std::sync::Arc;

use plimsoll_mysql::binlog::RowsEvent;
use plimsoll_mysql::changes::{Detail, Row, RowChange, Value};

use super::definitions::CascadingKey;
use super::foreign_keys::ForeignKey as Key;
use super::shape::TableShape;
use super::{ColumnList, Definitions, Tables, Warning};
use crate::schema::{Action, TableName};

const VERSIONED: &str = "a system-versioned table takes part in them";
const DEFERRED: &str = "one delete can both update and delete its rows, and MySQL before 5.7.21 may then keep such a row";

/// All that follows through one key when a parent is deleted, or else updated.
#[derive(Debug, Default)]
pub(super) struct Reach {
    /// The reader can apply the cascade to the key's own table.
    has_line: bool,
    /// The further keys that it can follow.
    further: Vec<Arc<Key>>,
    /// The selected tables that change, and whose rows the reader cannot find.
    missed: BTreeSet<TableName>,
    /// The tables of which the reader needs every row: others are reached through them, or their keys may change.
    pub needed: BTreeSet<TableName>,
    /// The selected tables that may change.
    pub changed: BTreeSet<TableName>,
    /// Those whose rows may be deleted, and those whose rows may be updated.
    effects: [BTreeSet<TableName>; 2],
    /// It goes through a system-versioned table, whose history no line describes.
    has_history: bool,
}

/// One `cascade` line.
pub(super) struct Cascade {
    key: Arc<Key>,
    reach: Arc<Reach>,
    /// The parent's columns, with their old values.
    before: Vec<(usize, Value)>,
    /// `None` if the children are deleted.
    after: Option<Vec<(usize, Value)>>,
    action: &'static str,
}

/// One feed's view of the keys.
pub(super) struct Cascades {
    tables: Tables,
    excluded: ColumnList,
    /// The target of a SQL feed cascades by itself, if it gets the parent's changes.
    sql: bool,
    /// By parent. `None` until they are needed, and while they are unknown.
    keys: Option<HashMap<TableName, Vec<Arc<Key>>>>,
    /// By the key's address, and whether the parent is updated.
    reaches: HashMap<(usize, bool), Arc<Reach>>,
    /// Those of all lines, if a caller has asked for them.
    pub used: Option<Vec<Arc<Reach>>>,
    reported: HashSet<(&'static str, TableName)>,
}

impl Cascades {
    pub fn new(tables: Tables, excluded: ColumnList, sql: bool) -> Cascades {
        let (reaches, reported) = Default::default();
        Cascades { tables, excluded, sql, keys: None, reaches, used: None, reported }
    }

    /// Call when the definitions change.
    pub fn forget(&mut self) {
        self.keys = None;
        self.reaches.clear();
    }

    /// The lines that follow `row`'s own. A cascade that no line can describe gets a warning.
    pub fn of(
        &mut self,
        row: &RowChange,
        definitions: &Definitions,
        warnings: &mut Vec<Warning>,
    ) -> Vec<Cascade> {
        let is_unlogged =
            row.flags & (RowsEvent::NO_FOREIGN_KEY_CHECKS | RowsEvent::CASCADES_ARE_ROWS) == 0;
        let Some(before) = row.before.as_ref().filter(|_| is_unlogged) else { return Vec::new() };
        if self.sql && self.tables.is_all() {
            return Vec::new();
        }
        if self.keys.is_none() {
            self.keys = definitions.cascading_keys().map(|all| by_parent(&all));
        }
        let Some(keys) = &self.keys else {
            warnings.extend(self.unknown_keys());
            return Vec::new();
        };
        if keys.is_empty() {
            return Vec::new();
        }
        let keys = keys.get(&definitions.fold(&row.table.database, &row.table.name)).cloned();
        let (mut lines, is_update) = (Vec::new(), row.after.is_some());
        for key in keys.into_iter().flatten() {
            // There a DELETE is logged as an update of the period's end, and a logged delete removes history.
            if key.has_versioned_parent && key.on_delete != Action::Restrict {
                let reach = self.reach(&key, false);
                warnings.extend(self.report(VERSIONED, reach.changed.iter()));
            }
            if key.action(is_update) == Action::Restrict || key.has_versioned_parent && !is_update {
                continue;
            }
            let reach = self.reach(&key, is_update);
            let Some(values) = values(&key, before, row.after.as_ref()) else {
                let why = match row.table.detail {
                    Detail::Full => {
                        "the binlog lacks the parent's columns (set binlog_row_image=FULL)"
                    }
                    _ => "the parent's column names are not known",
                };
                warnings.extend(self.report(why, reach.changed.iter()));
                continue;
            };
            let (old, new) = values;
            if old.iter().any(|(_, value)| *value == Value::Null) || new.as_ref() == Some(&old) {
                continue;
            }
            let why = "they go through a table or column that it leaves out (select that too)";
            warnings.extend(self.report(why, reach.missed.iter()));
            warnings
                .extend(self.report(VERSIONED, reach.changed.iter().filter(|_| reach.has_history)));
            if !reach.has_line || self.sql {
                continue;
            }
            if let Some(used) =
                self.used.as_mut().filter(|used| !used.iter().any(|it| Arc::ptr_eq(it, &reach)))
            {
                used.push(Arc::clone(&reach));
            }
            lines.push(Cascade::new(key, reach, old, new));
        }
        lines
    }

    /// The selected tables that these keys can change other than as lines say, and why.
    pub fn missed(
        mut self,
        all: &[CascadingKey],
        defers_cascades: bool,
    ) -> BTreeMap<TableName, &'static str> {
        let keys: Vec<_> = self.keys.insert(by_parent(all)).values().flatten().cloned().collect();
        let mut missed = BTreeMap::new();
        let mut of_deletes = BTreeMap::<&TableName, [BTreeSet<TableName>; 2]>::new();
        for (key, is_update) in keys.iter().flat_map(|key| [(key, false), (key, true)]) {
            if key.action(is_update) == Action::Restrict {
                continue;
            }
            let reach = self.follow(key, is_update);
            if defers_cascades && !is_update {
                let effects = of_deletes.entry(&key.parent).or_default();
                effects.iter_mut().zip(reach.effects).for_each(|(all, own)| all.extend(own));
            }
            let why = "its cascades go through a table or column that the filters leave out";
            missed.extend(reach.missed.into_iter().map(|table| (table, why)));
            if key.has_versioned_parent || reach.has_history {
                let why = "a system-versioned table takes part in its cascades";
                missed.extend(reach.changed.into_iter().map(|table| (table, why)));
            }
        }
        for [deleted, updated] in of_deletes.values() {
            missed.extend(deleted.intersection(updated).map(|table| (table.clone(), DEFERRED)));
        }
        missed
    }

    /// The warning for a change that may cascade by keys that are not known. It is given once.
    pub fn unknown_keys(&mut self) -> Option<Warning> {
        self.report(
            "the foreign keys at this position are not known",
            [TableName::default()].iter(),
        )
    }

    fn reach(&mut self, key: &Arc<Key>, is_update: bool) -> Arc<Reach> {
        let id = (Arc::as_ptr(key).addr(), is_update);
        if !self.reaches.contains_key(&id) {
            self.reaches.insert(id, Arc::new(self.follow(key, is_update)));
        }
        Arc::clone(&self.reaches[&id])
    }

    /// Follows a cascade through all levels.
    fn follow(&self, first: &Arc<Key>, is_update: bool) -> Reach {
        let selected = |table: &TableName| self.tables.wants_name(&table.database, &table.name);
        let hides = |table: &TableName, columns: &[String]| {
            let hidden = self.excluded.of(&table.database, &table.name);
            columns.iter().any(|name| hidden.iter().any(|it| it.matches_in_any_case(name)))
        };
        let shows =
            |table: &TableName, columns: &[String]| selected(table) && !hides(table, columns);
        // A line has the parent's values, even if no child row does.
        let has_line = shows(&first.table, &first.columns)
            && !hides(&first.parent, &first.parent_columns)
            && (!self.sql || selected(&first.parent));
        let (mut reach, mut seen) = (Reach { has_line, ..Reach::default() }, HashSet::new());
        let mut open = vec![(first, is_update, has_line)];
        while let Some((key, is_update, is_followed)) = open.pop() {
            if !seen.insert((Arc::as_ptr(key), is_update, is_followed)) {
                continue;
            }
            let updates = is_update || key.action(is_update) == Action::SetNull;
            if selected(&key.table) {
                reach.effects[usize::from(updates)].insert(key.table.clone());
                reach.changed.insert(key.table.clone());
                reach.missed.extend((!is_followed).then(|| key.table.clone()));
            }
            reach.has_history |= key.has_versioned_child;
            if is_update && key.on_update == Action::Cascade {
                reach.needed.insert(key.table.clone());
            }
            let is_changed = |name: &String| key.columns.iter().any(|own| same_name(own, name));
            for next in self.keys.iter().filter_map(|keys| keys.get(&key.table)).flatten() {
                if next.action(updates) == Action::Restrict
                    || updates && !next.parent_columns.iter().any(is_changed)
                {
                    continue;
                }
                let is_followed = is_followed
                    && shows(&key.table, &next.parent_columns)
                    && shows(&next.table, &next.columns);
                if is_followed && !reach.further.iter().any(|known| Arc::ptr_eq(known, next)) {
                    reach.further.push(Arc::clone(next));
                    reach.needed.insert(key.table.clone());
                }
                open.push((next, updates, is_followed));
            }
        }
        reach
    }

    /// Warns once about each table. An empty name stands for any.
    fn report<'a>(
        &mut self,
        why: &'static str,
        tables: impl Iterator<Item = &'a TableName>,
    ) -> Option<Warning> {
        let mut new: Vec<_> =
            tables.filter(|table| self.reported.insert((why, (*table).clone()))).collect();
        new.first()?;
        new.retain(|table| !table.name.is_empty());
        let names: Vec<_> = new.iter().map(ToString::to_string).collect();
        let place =
            if names.is_empty() { String::new() } else { format!(" in {}", names.join(", ")) };
        let message = format!(
            "the feed may miss rows that foreign key cascades delete or update{place}, because {why}"
        );
        let tables = new.into_iter().map(|table| (table.database.clone(), table.name.clone()));
        Some(Warning::of_cascade(message, tables))
    }
}

fn by_parent(all: &[CascadingKey]) -> HashMap<TableName, Vec<Arc<Key>>> {
    let mut keys: HashMap<_, Vec<_>> = HashMap::new();
    for key in all.iter().map(Key::of) {
        keys.entry(key.parent.clone()).or_default().push(Arc::new(key));
    }
    keys
}

fn same_name(one: &str, other: &str) -> bool {
    one == other || one.to_lowercase() == other.to_lowercase()
}

type Values = Vec<(usize, Value)>;

/// The parent's old and new values of the key. `None` if they may have changed, and the before image lacks one.
fn values(key: &Key, before: &Row, after: Option<&Row>) -> Option<(Values, Option<Values>)> {
    let find = |row: &Row, name: &String| {
        row.values.iter().find(|(at, _)| same_name(&row.table.columns[*at].name, name)).cloned()
    };
    if before.table.detail != Detail::Full {
        return None;
    }
    // A minimal after image lacks the columns that stay.
    if after.is_some_and(|after| key.parent_columns.iter().all(|name| find(after, name).is_none()))
    {
        return Some((Vec::new(), Some(Vec::new())));
    }
    let old: Values =
        key.parent_columns.iter().map(|name| find(before, name)).collect::<Option<_>>()?;
    let new: Option<Values> = after.map(|after| {
        let names = key.parent_columns.iter().zip(&old);
        names.map(|(name, old)| find(after, name).unwrap_or_else(|| old.clone())).collect()
    });
    let is_unknown = |(_, value): &(usize, Value)| *value == Value::UnknownLabel;
    (!old.iter().chain(new.iter().flatten()).any(is_unknown)).then_some((old, new))
}

impl Cascade {
    /// From the parent's values. It has no `new` ones if it is deleted.
    fn new(key: Arc<Key>, reach: Arc<Reach>, old: Values, new: Option<Values>) -> Cascade {
        let is_update = new.is_some();
        let (action, after) = match key.action(is_update) {
            Action::SetNull => {
                ("set_null", Some(old.iter().map(|(at, _)| (*at, Value::Null)).collect()))
            }
            _ => (if is_update { "update" } else { "delete" }, new),
        };
        Cascade { key, reach, before: old, after, action }
    }

    /// Gives the values the form that they have in the parent's rows.
    pub fn convert(&mut self, parent: &TableShape) {
        let values = self.before.iter_mut().chain(self.after.iter_mut().flatten());
        values.for_each(|(at, value)| parent.convert(*at, value));
    }

    /// Appends the fields from `table` on.
    pub fn write(&self, out: &mut impl Write) -> io::Result<()> {
        let Cascade { key, reach, before, after, action } = self;
        let plain = |values: &Values| Vec::from_iter(values.iter().map(|(_, it)| it.clone()));
        let further = reach.further.iter().map(|key| &**key);
        key.write_cascade((*action, plain(before), after.as_ref().map(plain)), further, out)
    }
}
