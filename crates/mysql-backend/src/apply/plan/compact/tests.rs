use std::collections::{BTreeMap, VecDeque};

use proptest::prelude::*;

use super::Keys;
use super::events::claims_of;
use super::plan::{Change, Row, plan};
use crate::apply::plan::claims::{Claims, Key, Relations, Role, claim};
use crate::apply::plan::dependencies::Dependencies;

/// The primary key, a constrained column and a free one.
type Image = [u8; 3];
type Logged = (usize, Option<Image>, Option<Image>);

/// The child's constrained column refers to the parent's primary key, with ON DELETE CASCADE. In the parent and the other
/// two tables it is unique.
const PARENT: usize = 0;
const CHILD: usize = 1;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Server {
    /// Keys 0 and 1 are equal, as 'a' and 'A' can be.
    rows: BTreeMap<(usize, u8), Image>,
    auto_increment: [u8; 4],
}

impl Server {
    /// `None` if a row is missing or a constraint fails.
    fn apply(mut self, (table, before, after): Logged) -> Option<Server> {
        if let Some(before) = before {
            self.rows.remove(&(table, before[0].max(1))).filter(|found| *found == before)?;
            if table == PARENT && after.is_none() {
                self.rows.retain(|key, row| key.0 != CHILD || row[1] != before[0].max(1));
            }
        }
        if let Some(after) = after {
            let taken = self.rows.iter().any(|(key, row)| key.0 == table && row[1] == after[1]);
            if taken && table != CHILD
                || self.rows.insert((table, after[0].max(1)), after).is_some()
            {
                return None;
            }
            self.auto_increment[table] = self.auto_increment[table].max(after[0]);
        }
        let has_parent = |row: &Image| self.rows.contains_key(&(PARENT, row[1]));
        self.rows.iter().all(|(key, row)| key.0 != CHILD || has_parent(row)).then_some(self)
    }

    /// Tries each action, and returns the changes that succeed.
    fn run(&mut self, actions: &[(u8, usize, Image)]) -> Vec<Logged> {
        let mut log = Vec::new();
        for &(kind, table, new) in actions {
            let old = self.rows.get(&(table, new[0].max(1))).copied();
            let changes = match (kind, old) {
                (_, None) => vec![(None, Some(new))],
                (0, _) => vec![(old, None)],
                (1, _) => vec![(old, Some(new))],
                (2, Some([_, key, value])) => vec![(old, Some([new[1], key, value]))],
                (3, Some([id, key, _])) => vec![(old, None), (None, Some([id, key, new[2]]))],
                (_, Some([id, key, _])) => vec![(old, Some([id, key, new[2]]))],
            };
            for (before, after) in changes {
                if let Some(next) = self.clone().apply((table, before, after)) {
                    *self = next;
                    log.push((table, before, after));
                }
            }
        }
        log
    }
}

fn row<'a>(bytes: &'a Image, claimed: &'a [u8]) -> Row<'a> {
    Row { bytes, primary: &bytes[..1], constrained: &bytes[1..2], claimed }
}

fn logged(change: &Change<'_>) -> Logged {
    let image = |row: Option<Row<'_>>| row.map(|row| row.bytes.try_into().unwrap());
    (change.table, image(change.before), image(change.after))
}

fn changes<'a>(log: &'a [Logged], claimed: &'a [[Vec<u8>; 2]]) -> Vec<Change<'a>> {
    let changes = log.iter().enumerate().map(|(event, (table, before, after))| {
        let claimed = |image: usize| claimed.get(event).map_or(&[][..], |both| &both[image]);
        Change {
            table: *table,
            event,
            related: *table <= CHILD,
            compacts: true,
            before: before.as_ref().map(|bytes| row(bytes, claimed(0))),
            after: after.as_ref().map(|bytes| row(bytes, claimed(1))),
        }
    });
    changes.collect()
}

fn planned(log: &[Logged]) -> Option<Vec<Logged>> {
    Some(plan(changes(log, &[]))?.iter().map(logged).collect())
}

/// What the catalog would say of a table.
fn catalog(table: usize) -> (Relations, Keys) {
    let key = |name, role, column| Key { name: claim(name), role, columns: vec![column] };
    let mut claimed = vec![key((table, 0), Role::Primary, 0)];
    let mut relations = Relations { table: claim(table), ..Relations::default() };
    match table {
        CHILD => {
            claimed.push(key((9, 9), Role::Referencing, 1));
            relations.parents.push(claim(PARENT));
        }
        _ => claimed.push(key((table, 1), Role::Unique, 1)),
    }
    if table == PARENT {
        claimed.push(key((9, 9), Role::Referenced, 0));
        relations.descendants.push(claim(CHILD));
    }
    let (primary, constrained, related) = (vec![0], vec![1], table <= CHILD);
    (relations, Keys { columns: 3, primary, constrained, related, compacts: true, claimed })
}

/// The stages of a run, each with the run that it waits for.
fn staged(log: &[Logged], dependencies: &mut Dependencies) -> VecDeque<(u64, Vec<Logged>)> {
    let claimed = |table: usize, image: Option<Image>| {
        let mut bytes = Vec::new();
        for (key, image) in catalog(table).1.claimed.iter().zip(image.iter().cycle()) {
            key.append(&mut bytes, |column| Some(&image[column..=column]));
        }
        bytes
    };
    let claimed: Vec<_> = log.iter().map(|it| [claimed(it.0, it.1), claimed(it.0, it.2)]).collect();
    let (mut stages, mut claims) = (BTreeMap::<u64, Vec<Logged>>::new(), Claims::default());
    for change in plan(changes(log, &claimed)).unwrap() {
        let (relations, keys) = catalog(change.table);
        claims_of(&change, &relations, Some(&keys), &mut claims);
        stages.entry(dependencies.add(&claims)).or_default().push(logged(&change));
    }
    stages.into_iter().collect()
}

#[test]
fn updates_and_replacements_of_a_row_become_one_change() {
    let row = |value| Some([1, 1, value]);
    let log = [(2, row(0), row(1)), (3, None, row(7)), (2, row(1), None), (3, row(7), row(8))];
    let log = [&log[..], &[(2, None, row(2)), (2, row(2), row(3))]].concat();
    assert_eq!(planned(&log).unwrap(), [(2, row(0), row(3)), (3, None, row(8))]);
}

#[test]
fn a_row_that_changed_outside_the_log_prevents_compaction() {
    let row = |value| Some([1, 1, value]);
    assert_eq!(planned(&[(2, row(0), row(1)), (2, row(2), row(3))]), None);
}

fn actions() -> impl Strategy<Value = Vec<(u8, usize, Image)>> {
    prop::collection::vec((0_u8..6, 0_usize..4, [0_u8..5, 1..5, 0..200]), 0..80)
}

proptest! {
    #[test]
    fn a_plan_breaks_no_constraint_and_leaves_the_same_rows_and_counters(
        earlier in actions(),
        batch in actions(),
    ) {
        let mut source = Server::default();
        source.run(&earlier);
        let replica = source.clone();
        let log = source.run(&batch);
        let applied = planned(&log).unwrap().into_iter().try_fold(replica, Server::apply);
        prop_assert_eq!(applied, Some(source));
    }

    /// Without keys that only a collation finds equal, no order that the stages allow may fail or give other rows.
    #[test]
    fn runs_give_the_same_rows_in_every_order_that_their_stages_allow(
        earlier in distinct_actions(60),
        runs in prop::collection::vec(distinct_actions(10), 1..10),
        order in prop::collection::vec(any::<prop::sample::Index>(), 64),
    ) {
        let mut source = Server::default();
        source.run(&earlier);
        let (mut replica, mut dependencies) = (source.clone(), Dependencies::default());
        let mut open = Vec::new();
        for (number, run) in (1..).zip(&runs) {
            dependencies.begin(number, 0);
            open.push(staged(&source.run(run), &mut dependencies));
        }
        let mut order = order.iter().cycle();
        while let Some(oldest) = open.iter().position(|stages| !stages.is_empty()) {
            let is_due = |at: &usize| open[*at].front().is_some_and(|stage| stage.0 <= oldest as u64);
            let due: Vec<usize> = (0..open.len()).filter(is_due).collect();
            let (_, stage) = open[*order.next().unwrap().get(&due)].pop_front().unwrap();
            let applied = stage.into_iter().try_fold(replica, Server::apply);
            prop_assert!(applied.is_some());
            replica = applied.unwrap();
        }
        prop_assert_eq!(replica, source);
    }
}

fn distinct_actions(most: usize) -> impl Strategy<Value = Vec<(u8, usize, Image)>> {
    prop::collection::vec((0_u8..6, 0_usize..3, [1_u8..7, 1..7, 0..200]), 0..most)
}
