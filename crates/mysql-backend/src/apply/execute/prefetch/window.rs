//! Which keys are read ahead of the applier, and in which statements. Pure.

use std::collections::VecDeque;
use std::sync::Arc;

use wal::Lsn;

use super::catalog::Index;
use super::keys::Key;

/// Keys in one statement. It reads their pages one after another, and holds a metadata lock that long.
const LOOKUP_KEYS_MAX: usize = 16;

/// Entries of one index, for one statement.
pub struct Lookup {
    pub index: Arc<Index>,
    pub conditions: Vec<String>,
    /// The last record that needs one of them.
    last: Lsn,
}

/// The keys of the records that are planned and not yet applied.
pub struct Window {
    /// No record is added once there are this many keys.
    capacity: usize,
    /// The number of keys of each record.
    records: VecDeque<(Lsn, usize)>,
    keys: usize,
    /// Not yet sent, oldest first.
    lookups: VecDeque<Lookup>,
}

impl Window {
    pub fn new(capacity: usize) -> Window {
        Window { capacity, records: VecDeque::new(), keys: 0, lookups: VecDeque::new() }
    }

    pub fn has_room(&self) -> bool {
        self.keys < self.capacity
    }

    /// How many keys of one record are read. The applier's progress within a record is unknown, so more could
    /// evict each other.
    pub(crate) fn record_keys_max(&self) -> usize {
        self.capacity
    }

    /// The last record that was added and is not yet applied.
    pub fn last(&self) -> Option<Lsn> {
        self.records.back().map(|&(lsn, _)| lsn)
    }

    /// How many records like the present ones fill the window.
    pub(crate) fn records_that_fit(&self) -> Option<usize> {
        let fit = || (self.records.len() * self.capacity / self.keys).max(1);
        (self.keys > 0).then(fit)
    }

    /// Adds the next record.
    pub fn add(&mut self, lsn: Lsn, keys: Vec<Key>) {
        let mut added = 0;
        for Key { index, condition } in keys.into_iter().take(self.record_keys_max()) {
            let mut latest = self.lookups.iter_mut().rev();
            match latest.find(|lookup| Arc::ptr_eq(&lookup.index, &index)) {
                Some(lookup) if lookup.conditions.contains(&condition) => {
                    lookup.last = lsn;
                    continue;
                }
                Some(lookup) if lookup.conditions.len() < LOOKUP_KEYS_MAX => {
                    lookup.conditions.push(condition);
                    lookup.last = lsn;
                }
                _ => {
                    self.lookups.push_back(Lookup { index, conditions: vec![condition], last: lsn })
                }
            }
            added += 1;
        }
        // A record without keys counts too, which bounds `records`.
        self.keys += added.max(1);
        self.records.push_back((lsn, added.max(1)));
    }

    /// The applier has finished all records before `lsn`.
    pub fn advance(&mut self, lsn: Lsn) {
        let applied = self.records.partition_point(|&(record, _)| record < lsn);
        self.keys -= self.records.drain(..applied).map(|(_, keys)| keys).sum::<usize>();
        self.lookups.retain(|lookup| lookup.last >= lsn);
    }

    /// The most urgent statement.
    pub(crate) fn next_lookup(&mut self) -> Option<Lookup> {
        self.lookups.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalog::tests::sample;
    use super::*;

    fn lsn(number: u64) -> Lsn {
        Lsn::new(number).unwrap()
    }

    fn keys(index: &Arc<Index>, ids: std::ops::Range<u64>) -> Vec<Key> {
        ids.map(|id| Key { index: Arc::clone(index), condition: id.to_string() }).collect()
    }

    fn sizes(window: &mut Window) -> Vec<usize> {
        std::iter::from_fn(|| window.next_lookup()).map(|it| it.conditions.len()).collect()
    }

    #[test]
    fn the_window_moves_with_the_applier_and_drops_what_it_has_passed() {
        let indexes = sample(&[["PRIMARY", "0", "id"]]);
        let mut window = Window::new(40);
        for record in 1..=5 {
            assert!(window.has_room());
            window.add(lsn(record), keys(&indexes[0], record * 8..record * 8 + 8));
        }
        assert!(!window.has_room());
        assert_eq!((window.last(), window.records_that_fit()), (Some(lsn(5)), Some(5)));
        window.advance(lsn(3));
        assert!(window.has_room());
        assert_eq!(sizes(&mut window), [16, 8]);
    }

    #[test]
    fn statements_are_short_and_a_large_record_does_not_overrun_the_window() {
        let indexes = sample(&[["PRIMARY", "0", "id"], ["k", "1", "k"]]);
        let mut window = Window::new(40);
        window.add(lsn(1), keys(&indexes[1], 0..3));
        window.add(lsn(2), keys(&indexes[1], 2..4));
        window.add(lsn(3), keys(&indexes[0], 0..10_000));
        assert_eq!(sizes(&mut window), [4, 16, 16, 8]);
    }
}
