//! Which tables follow the log, which wait for a copy, and which have stopped. Pure.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::token::AppliedTables;

use super::replica::Replica;
use super::source::needs_zone;
use crate::advice;
use crate::schema::{Cause, Table, TableName};
use crate::store::Catalog;

/// Tables that an alarm names.
const NAMED_MAX: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Summary {
    /// The definitions are known, and no table is stale.
    pub is_complete: bool,
    /// The changes of [`AppliedTables::current`] that are not shown yet. `None` removes a table.
    current: BTreeMap<String, Option<bool>>,
    /// They replace all that was shown.
    is_new: bool,
    /// The stale tables that are copied without a request.
    pub waiting: BTreeSet<TableName>,
    /// Tables are still to be dropped or renamed.
    pub has_postponed_moves: bool,
    /// A virtual column depends on the source's default time zone.
    pub needs_zone: bool,
    /// The alarm for the tables that only need time.
    pub stale: Option<Coded>,
    /// The alarm for those that may need an operator.
    pub stopped: Option<Coded>,
    /// The tables that are not simply current, so that DDL need not look at the others. `None` without a position.
    notable: Option<BTreeSet<TableName>>,
}

fn cause(table: &Table) -> Option<Cause> {
    table.lost.as_ref().map(|lost| lost.cause).or(table.stale.as_ref().map(|_| Cause::Unknown))
}

fn listed(mut items: Vec<String>, separator: &str) -> String {
    if items.len() > NAMED_MAX {
        let more = items.split_off(NAMED_MAX).len();
        items.push(format!("{more} more"));
    }
    items.join(separator)
}

/// One alarm that hides no table of the other.
fn joined(first: Option<Coded>, second: Option<Coded>) -> Option<Coded> {
    match (first, second) {
        (Some(first), Some(Coded { code, text })) => {
            Some(Coded::new(first.code, format!("{}. Also {code}: {text}", first.text)))
        }
        (first, second) => first.or(second),
    }
}

/// The schemas and names of the tables that `verify` has found different.
type Different = BTreeSet<(String, String)>;

fn differs(catalog: &Catalog, different: &Different, name: &TableName) -> bool {
    let layout = catalog.layouts.get(name).filter(|_| !different.is_empty());
    layout.is_some_and(|layout| different.contains(&(layout.schema.clone(), layout.name.clone())))
}

/// The quoted name of a table in PostgreSQL that is still to be renamed.
fn misnamed(catalog: &Catalog, name: &TableName) -> Option<String> {
    let layout = catalog.layouts.get(name).filter(|it| !it.is_named(&catalog.prefix, name));
    layout.map(|layout| layout.quoted())
}

fn replicated<'a>(replica: &'a Replica, name: &TableName) -> Option<&'a Table> {
    replica.catalog.schema.tables.get(name).filter(|table| replica.selection.replicates(table))
}

impl Summary {
    /// Only the `changed` tables differ from the last call. `None` stands for all.
    pub fn update(
        &mut self,
        replica: &Replica,
        changed: Option<BTreeSet<TableName>>,
        different: &Different,
        member: &MemberName,
    ) {
        let catalog = &replica.catalog;
        if replica.position.is_none() {
            let stale = Some(Coded::new(Code::POSTGRES_COPYING, "all tables are being copied"));
            let has_postponed_moves = catalog.postponed().next().is_some();
            *self = Summary { stale, has_postponed_moves, is_new: true, ..Summary::default() };
            return;
        }
        // `a.b`.`c` and `a`.`b.c` share an entry of `current`.
        let has_dot = |name: &TableName| name.database.contains('.') || name.name.contains('.');
        let changed = changed.filter(|names| self.notable.is_some() && !names.iter().any(has_dot));
        let is_new = changed.is_none();
        if is_new {
            *self = Summary { is_new, ..Summary::default() };
        }
        let all = || catalog.schema.tables.keys().chain(catalog.layouts.keys()).cloned().collect();
        let mut notable = self.notable.take().unwrap_or_default();
        for name in changed.unwrap_or_else(all) {
            let (table, key) = (replicated(replica, &name), name.to_string());
            let is_current = match misnamed(catalog, &name) {
                Some(_) => Some(false),
                None => table.map(|it| cause(it).is_none() && !differs(catalog, different, &name)),
            };
            let known = self.current.entry(key).or_default();
            if !is_new || *known != Some(false) && is_current.is_some() {
                *known = is_current;
            }
            if is_current == Some(false) || table.is_some_and(needs_zone) {
                notable.insert(name);
            } else {
                notable.remove(&name);
            }
        }
        let summary = Summary::of(replica, &notable, different, member);
        let current = std::mem::take(&mut self.current);
        *self = Summary { current, is_new: self.is_new, notable: Some(notable), ..summary };
    }

    /// [`Summary::stopped`], or else what keeps tables from being copied. That hides no table that has stopped for good.
    pub fn alarm(&self, obstacle: Option<Coded>) -> Option<Coded> {
        let lasting = self.stopped.clone().filter(|it| it.code == Code::POSTGRES_DIVERGED);
        match obstacle {
            Some(obstacle) if obstacle.code == Code::POSTGRES_VALUE => lasting.or(Some(obstacle)),
            Some(obstacle) => joined(Some(obstacle), lasting),
            None => self.stopped.clone(),
        }
    }

    /// Call once the changes are committed.
    pub fn show(&mut self, tables: &mut AppliedTables) {
        if std::mem::take(&mut self.is_new) {
            tables.current.clear();
        }
        for (name, is_current) in std::mem::take(&mut self.current) {
            match is_current {
                Some(is_current) => tables.current.insert(name, is_current),
                None => tables.current.remove(&name),
            };
        }
        tables.is_complete = self.is_complete;
    }

    /// All but `current`.
    fn of(
        replica: &Replica,
        notable: &BTreeSet<TableName>,
        different: &Different,
        member: &MemberName,
    ) -> Summary {
        let catalog = &replica.catalog;
        let dropped = catalog.dropped.iter().map(|layout| layout.quoted());
        let postponed: Vec<String> =
            dropped.chain(notable.iter().filter_map(|name| misnamed(catalog, name))).collect();
        let has_postponed_moves = !postponed.is_empty();
        let mut waiting = BTreeSet::new();
        let mut is_complete = catalog.incomplete.is_none() && !has_postponed_moves;
        let (mut stale, mut unfit, mut differing) = (Vec::new(), Vec::new(), Vec::new());
        let tables = || notable.iter().filter_map(|name| replicated(replica, name));
        for table in tables() {
            let (name, why) = (&table.name, table.why_stale().unwrap_or_default());
            let rebuild = || {
                let name = advice::shell_word(&name.to_string());
                advice::command(&format!("member rebuild {member} --table {name}"))
                    + " copies it again"
            };
            match cause(table) {
                Some(Cause::Unknown) => stale.push(format!("{name} ({why})")),
                Some(Cause::Value) => unfit.push(why.to_owned()),
                Some(Cause::Differs) => {
                    differing.push(format!("{name} has stopped: {why}; {}", rebuild()))
                }
                None if differs(catalog, different, name) => differing
                    .push(format!("verify has found a difference in {name}; {}", rebuild())),
                None => {}
            }
            waiting.extend(
                cause(table).filter(|cause| *cause != Cause::Differs).map(|_| name.clone()),
            );
            is_complete &= cause(table).is_none();
        }
        let blocked = replica.obstacle.as_ref().filter(|_| has_postponed_moves).map(
            |Coded { code, text }| {
                Coded::new(
                    *code,
                    format!("not dropped or renamed yet: {}: {text}", listed(postponed, ", ")),
                )
            },
        );
        stale.splice(..0, catalog.incomplete.iter().map(|why| format!("the definitions ({why})")));
        let alarm = |code, start: &str, items: Vec<String>, separator| {
            (!items.is_empty())
                .then(|| Coded::new(code, format!("{start}{}", listed(items, separator))))
        };
        Summary {
            is_complete,
            waiting,
            has_postponed_moves,
            needs_zone: tables().any(needs_zone),
            stale: alarm(
                Code::POSTGRES_COPYING,
                "no token is honored for these until they are copied: ",
                stale,
                ", ",
            ),
            stopped: joined(
                alarm(Code::POSTGRES_DIVERGED, "", differing, ". "),
                alarm(Code::POSTGRES_VALUE, "", unfit, ". "),
            )
            .or(blocked),
            ..Summary::default()
        }
    }
}
