//! The states that rows go through in a run of transactions, and which of those a snapshot can have. Pure.
//!
//! Candidate `n` means that the snapshot shows the first `n` transactions.

use std::collections::BTreeMap;

use plimsoll_mysql::changes::{Row, RowChange, Value};

use crate::catalog::TableName;

/// The known values of a row, by column. A partial image lacks some.
pub(super) type Values = Vec<(usize, Value)>;

/// One row.
#[derive(Debug)]
pub(super) struct RowStates {
    pub table: TableName,
    pub key: Values,
    /// Each state, `None` if the row does not exist, with the first candidate that has it.
    states: Vec<(usize, Option<Values>)>,
}

impl RowStates {
    fn state(&self, candidate: usize) -> Option<&Values> {
        self.states.iter().rfind(|(first, _)| *first <= candidate)?.1.as_ref()
    }

    /// Drops the candidates that contradict what the snapshot has. A column that `found` lacks is not compared.
    pub fn keep_matching(&self, candidates: &mut Vec<usize>, found: Option<&Values>) {
        candidates.retain(|candidate| match (self.state(*candidate), found) {
            (Some(state), Some(found)) => state.iter().all(|(column, value)| {
                found.iter().all(|(other, actual)| other != column || actual == value)
            }),
            (state, found) => state.is_none() && found.is_none(),
        });
    }
}

#[derive(Debug, Default)]
pub(super) struct History(BTreeMap<(TableName, String), RowStates>);

impl History {
    /// A change of transaction number `transaction`, from 1. `key` has the columns of the table's primary key.
    pub fn add(&mut self, transaction: usize, change: &RowChange, key: &[usize]) {
        let table = (change.table.database.clone(), change.table.name.clone());
        let values = |row: &Option<Row>| row.as_ref().map(|row| row.values.clone());
        self.add_images(transaction, &table, (values(&change.before), values(&change.after)), key);
    }

    fn add_images(
        &mut self,
        transaction: usize,
        table: &TableName,
        (before, after): (Option<Values>, Option<Values>),
        key: &[usize],
    ) {
        // A minimal after image lacks a key that stays.
        let key_in = |images: &[&Option<Values>]| -> Option<Values> {
            images[0].as_ref()?;
            let all = || images.iter().copied().flatten().flatten();
            key.iter().map(|part| all().find(|(column, _)| column == part).cloned()).collect()
        };
        let (old, new) = (key_in(&[&before]), key_in(&[&after, &before]));
        for (key, first, then) in [(old, before, None), (new, None, after)] {
            let Some(key) = key else { continue };
            let row = self.0.entry((table.clone(), format!("{key:?}")));
            let row =
                row.or_insert(RowStates { table: table.clone(), key, states: vec![(0, first)] });
            row.states.push((transaction, then));
        }
    }

    pub fn rows(&self) -> Vec<&RowStates> {
        self.0.values().collect()
    }

    /// Removes the row that divides the candidates most evenly. `None` if none divides them.
    pub(crate) fn take_decisive<'a>(
        rows: &mut Vec<&'a RowStates>,
        candidates: &[usize],
    ) -> Option<&'a RowStates> {
        let smaller_part = |row: &RowStates| {
            let first = candidates.first().and_then(|first| row.state(*first));
            let same = candidates.iter().filter(|it| row.state(**it) == first).count();
            same.min(candidates.len() - same)
        };
        let parts = rows.iter().map(|row| smaller_part(row)).enumerate();
        let (at, _) = parts.filter(|(_, part)| *part > 0).max_by_key(|(_, part)| *part)?;
        Some(rows.swap_remove(at))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Table = BTreeMap<i64, i64>;

    fn image(key: i64, value: i64) -> Values {
        vec![(0, Value::Integer(key)), (1, Value::Integer(value))]
    }

    /// Moves the row `from` to `to` with this value, or inserts or deletes one. Few values, so that states repeat.
    fn change(
        table: &mut Table,
        (from, to, value): (i64, i64, i64),
    ) -> (Option<Values>, Option<Values>) {
        let before = table.remove(&from).map(|old| image(from, old));
        let is_free = !table.contains_key(&to) && value < 2;
        is_free.then(|| table.insert(to, value));
        (before, is_free.then(|| image(to, value)))
    }

    proptest! {
        #[test]
        fn the_remaining_candidates_are_those_with_the_snapshots_rows(
            transactions in prop::collection::vec(prop::collection::vec((0..3_i64, 0..3_i64, 0..3_i64), 1..3), 0..8),
            shown: prop::sample::Index,
        ) {
            let (mut table, mut history) = (Table::from([(0, 0)]), History::default());
            let mut tables = vec![table.clone()];
            for (number, changes) in (1..).zip(transactions) {
                for one in changes {
                    history.add_images(number, &TableName::default(), change(&mut table, one), &[0]);
                }
                tables.push(table.clone());
            }
            let snapshot = shown.get(&tables);
            let (mut candidates, mut unread) = (Vec::from_iter(0..tables.len()), history.rows());
            while let Some(row) = History::take_decisive(&mut unread, &candidates) {
                let [(0, Value::Integer(key))] = row.key[..] else { unreachable!() };
                row.keep_matching(&mut candidates, snapshot.get(&key).map(|it| image(key, *it)).as_ref());
            }
            let same = (0..tables.len()).filter(|at| tables[*at] == *snapshot);
            prop_assert_eq!(candidates, Vec::from_iter(same));
        }
    }
}
