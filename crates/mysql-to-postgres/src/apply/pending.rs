//! The changes of one table that wait to be sent, folded to one for each key. Pure.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use super::arrays::Arrays;
use crate::convert::{Cells, push_cell};

/// What has happened to a key.
#[derive(Debug)]
struct Net {
    existed: bool,
    row: Option<Vec<u8>>,
}

#[derive(Debug, Default)]
pub(super) struct Pending {
    keyed: HashMap<Vec<u8>, Net>,
    /// Of a table without a key.
    inserted: Arrays,
    /// Of a table without a key: how many rows with these values are deleted, after the inserts.
    deleted: HashMap<Vec<u8>, u64>,
}

/// The parameters of a table's statements. No key is in two of them.
#[derive(Debug, Default)]
pub(super) struct Folded {
    pub deletes: Arrays,
    pub updates: Arrays,
    pub inserts: Arrays,
    /// The values, and then the number of rows to delete.
    pub keyless_deletes: Arrays,
    pub keyless_total: u64,
}

/// A cell starts with its length, so this is the order of whole numbers: new rows stay in the source's order.
fn sorted(keyed: HashMap<Vec<u8>, Net>) -> Vec<(Vec<u8>, Net)> {
    let mut keyed: Vec<_> = keyed.into_iter().collect();
    keyed.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    keyed
}

impl Pending {
    /// Gives a key this row, or none. Returns `false` if the key did not have the state `existed`.
    pub fn set(&mut self, key: Vec<u8>, existed: bool, row: Option<Vec<u8>>) -> bool {
        match self.keyed.entry(key) {
            Entry::Occupied(mut known) => {
                std::mem::replace(&mut known.get_mut().row, row).is_some() == existed
            }
            Entry::Vacant(new) => {
                new.insert(Net { existed, row });
                true
            }
        }
    }

    /// Whether the key's row has been deleted.
    pub fn is_deleted(&self, key: &[u8]) -> bool {
        self.keyed.get(key).is_some_and(|net| net.row.is_none())
    }

    pub fn insert_keyless(&mut self, row: Vec<u8>) {
        self.inserted.push_row(row);
    }

    pub fn delete_keyless(&mut self, values: Vec<u8>) {
        *self.deleted.entry(values).or_default() += 1;
    }

    /// All changed keys, and the rows that they have afterwards.
    pub fn overwrite(self) -> (Arrays, Arrays) {
        let (mut keys, mut rows) = (Arrays::default(), Arrays::default());
        for (key, net) in sorted(self.keyed) {
            keys.push(Cells(&key));
            net.row.into_iter().for_each(|row| rows.push_row(row));
        }
        (keys, rows)
    }

    pub fn fold(self) -> Folded {
        let mut folded = Folded { inserts: self.inserted, ..Folded::default() };
        for (key, net) in sorted(self.keyed) {
            match (net.existed, net.row) {
                (true, Some(row)) => folded.updates.push_row(row),
                (false, Some(row)) => folded.inserts.push_row(row),
                (true, None) => folded.deletes.push(Cells(&key)),
                (false, None) => {}
            }
        }
        for (mut values, count) in self.deleted {
            push_cell(&mut values, Some(count.to_string().as_bytes()));
            folded.keyless_deletes.push_row(values);
            folded.keyless_total += count;
        }
        folded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_one_net_change() {
        let cell = |byte: u8| {
            let mut row = Vec::new();
            push_cell(&mut row, Some(&[byte]));
            row
        };
        let mut pending = Pending::default();
        // Insert and delete; delete and insert; insert and update; update and delete.
        for (key, steps) in [
            (1, [false, true, false]),
            (2, [true, false, true]),
            (3, [false, true, true]),
            (4, [true, true, false]),
        ] {
            assert!(steps.windows(2).all(|step| pending.set(
                cell(key),
                step[0],
                step[1].then(|| cell(key))
            )));
        }
        assert!(!pending.set(cell(3), false, Some(cell(3))), "a second insert");
        let Folded { deletes, updates, inserts, .. } = pending.fold();
        assert_eq!([deletes.rows(), updates.rows(), inserts.rows()], [1, 1, 1]);
    }
}
