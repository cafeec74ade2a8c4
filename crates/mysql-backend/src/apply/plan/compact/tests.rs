use std::collections::BTreeMap;

use proptest::prelude::*;

use super::plan::{Change, Row, plan};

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

fn planned(log: &[Logged]) -> Option<Vec<Logged>> {
    fn row(bytes: &Image) -> Row<'_> {
        Row { bytes, primary: &bytes[..1], constrained: &bytes[1..2] }
    }
    let changes = log.iter().enumerate().map(|(event, (table, before, after))| Change {
        table: *table,
        event,
        related: *table <= CHILD,
        before: before.as_ref().map(row),
        after: after.as_ref().map(row),
    });
    let image = |row: Option<Row<'_>>| row.map(|row| row.bytes.try_into().unwrap());
    let planned = plan(changes.collect())?.into_iter();
    Some(planned.map(|it| (it.table, image(it.before), image(it.after))).collect())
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
}
