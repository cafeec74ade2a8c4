//! Which tables follow the log, which wait for a copy, and which have stopped. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::{Code, Coded};

use super::replica::Replica;
use super::source::needs_zone;
use crate::schema::{Cause, Table, TableName};

/// Tables that an alarm names.
const NAMED_MAX: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Summary {
    /// The definitions are known, and no table is stale.
    pub is_complete: bool,
    /// For each replicated table, whether tokens are honored.
    pub current: Arc<BTreeMap<String, bool>>,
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

impl Summary {
    /// `different`: the schemas and names of the tables that `verify` has found different.
    pub fn of(
        replica: &Replica,
        different: &BTreeSet<(String, String)>,
        member: &MemberName,
    ) -> Summary {
        let Replica { catalog, selection, position, .. } = replica;
        let postponed: Vec<String> = catalog.postponed().collect();
        let has_postponed_moves = !postponed.is_empty();
        if position.is_none() {
            let stale = Some(Coded::new(Code::POSTGRES_COPYING, "all tables are being copied"));
            return Summary { stale, has_postponed_moves, ..Summary::default() };
        }
        let (mut current, mut waiting, mut is_complete) = (
            BTreeMap::new(),
            BTreeSet::new(),
            catalog.incomplete.is_none() && !has_postponed_moves,
        );
        let (mut stale, mut unfit, mut differing) = (Vec::new(), Vec::new(), Vec::new());
        let replicated = || catalog.schema.tables.values().filter(|it| selection.replicates(it));
        for table in replicated() {
            let (name, why) = (&table.name, table.why_stale().unwrap_or_default());
            let layout = catalog.layouts.get(name).filter(|_| !different.is_empty());
            let differs = layout.is_some_and(|layout| {
                different.contains(&(layout.schema.clone(), layout.name.clone()))
            });
            let rebuild =
                || format!("`plimsoll member rebuild {member} --table {name}` copies it again");
            match cause(table) {
                Some(Cause::Unknown) => stale.push(format!("{name} ({why})")),
                Some(Cause::Value) => unfit.push(why.to_owned()),
                Some(Cause::Differs) => {
                    differing.push(format!("{name} has stopped: {why}; {}", rebuild()))
                }
                None if differs => differing
                    .push(format!("verify has found a difference in {name}; {}", rebuild())),
                None => {}
            }
            waiting.extend(
                cause(table).filter(|cause| *cause != Cause::Differs).map(|_| name.clone()),
            );
            is_complete &= cause(table).is_none();
            // `a.b`.`c` and `a`.`b.c` have one name here.
            *current.entry(name.to_string()).or_insert(true) &= cause(table).is_none() && !differs;
        }
        if has_postponed_moves {
            current.extend(catalog.misnamed().map(|(name, _)| (name.to_string(), false)));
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
            current: Arc::new(current),
            waiting,
            has_postponed_moves,
            needs_zone: replicated().any(needs_zone),
            stale: alarm(
                Code::POSTGRES_COPYING,
                "no token is honored for these until they are copied: ",
                stale,
                ", ",
            ),
            stopped: alarm(Code::POSTGRES_DIVERGED, "", differing, ". ")
                .or_else(|| alarm(Code::POSTGRES_VALUE, "", unfit, ". "))
                .or(blocked),
        }
    }
}
