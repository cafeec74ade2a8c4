//! The source's latest transactions, with their GTIDs and positions.
//!
//! A transaction is added before it is acknowledged, so a GTID from the server's OK packet can be mapped to a
//! timestamp.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;
use wal::{BinlogPosition, Gtid, Lsn, Timestamp};

/// The number of transactions kept: more than can wait for the quorum, and some seconds' worth of a busy source for a
/// router that reconnects. Older ones are found in the log.
pub const KEPT: usize = 8192;

/// A shipped transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named {
    /// Its record, or the last record of a large transaction.
    pub lsn: Lsn,
    /// That record's timestamp.
    pub timestamp: Timestamp,
    /// `None` if the server assigns no GTID.
    pub gtid: Option<Gtid>,
    /// Where it ends in the source's binlog.
    pub end: BinlogPosition,
}

/// Shared by the shipper, which adds transactions, and the tasks that serve routers.
#[derive(Debug, Clone)]
pub struct Names(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    ring: Mutex<VecDeque<Named>>,
    /// How many were ever added.
    count: watch::Sender<u64>,
}

impl Default for Names {
    fn default() -> Names {
        Names(Arc::new(Inner { ring: Mutex::default(), count: watch::Sender::new(0) }))
    }
}

impl Names {
    /// Adds shipped transactions, in their order.
    pub fn add(&self, shipped: Vec<Named>) {
        if shipped.is_empty() {
            return;
        }
        let added = shipped.len() as u64;
        let mut ring = self.ring();
        ring.extend(shipped);
        let excess = ring.len().saturating_sub(KEPT);
        ring.drain(..excess);
        // Under the lock, so that count and ring agree.
        self.0.count.send_modify(|count| *count += added);
    }

    /// Clears the list for a new epoch, which may have other records after the end of the recovered log.
    pub fn begin(&self) {
        self.ring().clear();
    }

    /// Notified when transactions are added.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.0.count.subscribe()
    }

    /// Up to `most` transactions that were added after the first `seen` and are still kept. Also returns the next
    /// value of `seen`.
    pub fn after(&self, seen: u64, most: usize) -> (Vec<(Timestamp, Gtid)>, u64) {
        self.after_while(seen, most, |_| true)
    }

    /// As [`Names::after`], up to the first transaction that is not `ready`.
    pub fn after_while(
        &self,
        seen: u64,
        most: usize,
        ready: impl Fn(&Named) -> bool,
    ) -> (Vec<(Timestamp, Gtid)>, u64) {
        let ring = self.ring();
        let count = *self.0.count.borrow();
        let new = usize::try_from(count.saturating_sub(seen)).unwrap_or(usize::MAX).min(ring.len());
        let taken =
            ring.range(ring.len() - new..).take(most).take_while(|named| ready(named)).count();
        let names = ring.range(ring.len() - new..).take(taken);
        let names =
            names.filter_map(|named| Some((named.timestamp, named.gtid.clone()?))).collect();
        (names, count - (new - taken) as u64)
    }

    /// The last transaction at or before `lsn`, if it is here.
    pub fn last(&self, lsn: Lsn) -> Option<Named> {
        let ring = self.ring();
        let behind = ring.partition_point(|named| named.lsn <= lsn);
        ring.get(behind.checked_sub(1)?).cloned()
    }

    /// How many transactions after `lsn` have no GTID.
    pub fn anonymous_after(&self, lsn: Lsn) -> usize {
        let ring = self.ring();
        let later = ring.iter().rev().take_while(|named| named.lsn > lsn);
        later.filter(|named| named.gtid.is_none()).count()
    }

    fn ring(&self) -> MutexGuard<'_, VecDeque<Named>> {
        // No code that can panic runs under the lock.
        self.0.ring.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(number: u64) -> Named {
        Named {
            lsn: Lsn::new(number * 2).unwrap(),
            timestamp: Timestamp::new(number, 0).unwrap(),
            gtid: Some(gtid(number)),
            end: BinlogPosition::new("bin.000001", number * 100),
        }
    }

    fn gtid(number: u64) -> Gtid {
        Gtid::Mariadb { domain: 0, server: 1, sequence: number }
    }

    fn numbers(names: &[(Timestamp, Gtid)]) -> Vec<u64> {
        names.iter().map(|(timestamp, _)| timestamp.counter()).collect()
    }

    #[test]
    fn each_reader_gets_what_it_has_not_seen_in_portions() {
        let names = Names::default();
        assert_eq!(names.after(0, 10), (vec![], 0));
        names.add((1..=5).map(named).collect());
        let (first, seen) = names.after(0, 3);
        assert_eq!((numbers(&first), seen), (vec![1, 2, 3], 3));
        let (second, seen) = names.after(seen, 3);
        assert_eq!((numbers(&second), seen), (vec![4, 5], 5));
        assert_eq!(names.after(seen, 3).0, []);
    }

    #[test]
    fn uncommitted_transactions_are_held_back() {
        let names = Names::default();
        names.add((1..=5).map(named).collect());
        let (first, seen) = names.after_while(0, 9, |named| named.lsn.get() <= 4);
        assert_eq!((numbers(&first), seen), (vec![1, 2], 2));
        assert_eq!(names.after_while(seen, 9, |_| false), (vec![], 2));
        assert_eq!(numbers(&names.after(seen, 9).0), [3, 4, 5]);
    }

    #[test]
    fn the_oldest_are_dropped_and_the_last_before_a_record_is_found() {
        let names = Names::default();
        names.add((1..=KEPT as u64 + 10).map(named).collect());
        let (all, seen) = names.after(0, usize::MAX);
        assert_eq!((all.len(), numbers(&all)[0], seen), (KEPT, 11, KEPT as u64 + 10));
        let at = |lsn| names.last(Lsn::new(lsn).unwrap()).map(|named| named.timestamp.counter());
        assert_eq!((at(21), at(22), at(23), at(24)), (None, Some(11), Some(11), Some(12)));
        names.begin();
        assert_eq!(at(24), None);
        names.add(vec![named(1)]);
        assert_eq!(numbers(&names.after(seen, 9).0), [1]);
    }
}
