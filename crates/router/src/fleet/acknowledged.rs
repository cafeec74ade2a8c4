//! The writes that this router has acknowledged to any client. A `session` read must see them all. [pure]
//!
//! Under protection the commit timestamp is known before the OK is sent, so one number covers them. In observe mode
//! the OK comes first, and the write is pending until its GTID is reported or a later timestamp is closed.

use std::collections::VecDeque;

use tokio::time::Instant;
use wal::{Gtid, Timestamp};

/// More pending GTIDs than this mean that the log is behind. One closed timestamp then covers all of them.
const PENDING_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Acknowledged {
    /// Covers every write that is not pending.
    up_to: Option<Timestamp>,
    /// Oldest first, with the time of the OK.
    pending: VecDeque<(Instant, Gtid)>,
    /// The time of the last pending write that has no GTID.
    anonymous: Option<Instant>,
    /// A read has timed out waiting for the pending writes.
    overdue: bool,
}

/// Writes whose timestamps are not known yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pending {
    /// A timestamp that is closed from this moment on covers them.
    pub since: Instant,
    /// The source's agent will report them without being asked.
    pub expected: bool,
}

impl Acknowledged {
    /// A write that `timestamp` covers.
    pub fn add(&mut self, timestamp: Timestamp) {
        self.up_to = self.up_to.max(Some(timestamp));
    }

    /// A write that the log may not have yet.
    pub fn add_pending(&mut self, gtid: Option<Gtid>, now: Instant) {
        match gtid {
            Some(gtid) if self.pending.len() < PENDING_MAX => self.pending.push_back((now, gtid)),
            _ => {
                self.pending.clear();
                self.anonymous = Some(now);
            }
        }
    }

    /// Resolves the pending writes whose timestamps `lookup` knows.
    pub fn resolve(&mut self, lookup: impl Fn(&Gtid) -> Option<Timestamp>) {
        let up_to = &mut self.up_to;
        self.pending.retain(|(_, gtid)| {
            let found = lookup(gtid);
            *up_to = found.max(*up_to);
            found.is_none()
        });
        self.overdue &= self.newest_pending().is_some();
    }

    /// `timestamp` covers everything that was committed at `asked`.
    pub fn closed(&mut self, asked: Instant, timestamp: Timestamp) {
        let covered = self.pending.partition_point(|(at, _)| *at <= asked);
        self.pending.drain(..covered);
        if self.anonymous.take_if(|at| *at <= asked).is_some() || covered > 0 {
            self.add(timestamp);
        }
        self.overdue = false;
    }

    /// The timestamp that covers every write that is not pending.
    pub fn up_to(&self) -> Option<Timestamp> {
        self.up_to
    }

    /// What a read that began at `began` must still wait for.
    pub fn pending(&self, began: Instant) -> Option<Pending> {
        let earlier = self.pending.front().is_some_and(|(at, _)| *at <= began);
        let since = self.newest_pending()?.min(began);
        let expected = self.anonymous.is_none();
        (earlier || !expected).then_some(Pending { since, expected })
    }

    /// A read has given up waiting.
    pub fn note_timeout(&mut self) {
        self.overdue = self.newest_pending().is_some();
    }

    /// Whether another read would time out too.
    pub fn is_overdue(&self) -> bool {
        self.overdue
    }

    fn newest_pending(&self) -> Option<Instant> {
        self.pending.back().map(|(at, _)| *at).max(self.anonymous)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_write_is_pending_until_its_gtid_or_a_later_closed_timestamp_arrives() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let gtid = |sequence| Gtid::Mariadb { domain: 0, server: 1, sequence };
        let stamp = |counter| Timestamp::new(counter, 0).unwrap();
        let mut writes = Acknowledged::default();
        writes.add_pending(Some(gtid(1)), at(1));
        writes.add_pending(Some(gtid(2)), at(5));
        assert_eq!(writes.pending(at(0)), None);
        assert_eq!(writes.pending(at(9)), Some(Pending { since: at(5), expected: true }));
        writes.resolve(|known| (*known == gtid(1)).then_some(stamp(10)));
        assert_eq!((writes.pending(at(3)), writes.up_to()), (None, Some(stamp(10))));

        for sequence in 0..PENDING_MAX as u64 {
            writes.add_pending(Some(gtid(3 + sequence)), at(7));
        }
        assert!(writes.pending.is_empty());
        writes.note_timeout();
        assert!(writes.is_overdue());
        writes.closed(at(6), stamp(20));
        assert_eq!(writes.pending(at(9)), Some(Pending { since: at(7), expected: false }));
        writes.closed(at(8), stamp(30));
        writes.closed(at(9), stamp(40));
        writes.note_timeout();
        assert_eq!((writes.pending(at(9)), writes.up_to()), (None, Some(stamp(30))));
        assert!(!writes.is_overdue());
    }
}
