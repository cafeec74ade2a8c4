//! Closed timestamps, and when they were requested. [pure]
//!
//! The reply to a request sent at time `t` is at least the timestamp of every transaction whose COMMIT had returned by
//! `t` (I11). So all of those are visible at a server that has reached it. Only this process's monotonic clock is
//! used.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use wal::Timestamp;

/// Replies whose requests were closer together than this are merged, except for the newest.
const STEP: Duration = Duration::from_millis(20);
/// Holds 40 s of continuous requests. A wider staleness bound gets a newer timestamp, which is also correct.
const KEPT: usize = 2048;

#[derive(Debug, Default)]
pub(super) struct Closed(VecDeque<(Instant, Timestamp)>);

impl Closed {
    /// The request sent at `asked` was answered with `timestamp`.
    pub fn note(&mut self, asked: Instant, timestamp: Timestamp) {
        let before = self.0.len().checked_sub(2).and_then(|index| self.0.get(index));
        if before.is_some_and(|(before, _)| asked.duration_since(*before) < STEP) {
            self.0.pop_back();
        }
        if self.0.len() == KEPT {
            self.0.pop_front();
        }
        self.0.push_back((asked, timestamp));
    }

    /// The lowest timestamp known that covers everything acknowledged by `at`.
    pub fn covering(&self, at: Instant) -> Option<Timestamp> {
        let first = self.0.partition_point(|(asked, _)| *asked < at);
        self.0.get(first).map(|(_, timestamp)| *timestamp)
    }

    /// When the newest timestamp was requested.
    pub fn newest(&self) -> Option<Instant> {
        self.0.back().map(|(asked, _)| *asked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_covering_timestamp_was_requested_at_or_after_the_moment() {
        let (mut closed, start) = (Closed::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        let stamp = |counter| Timestamp::new(counter, 0);
        assert_eq!((closed.covering(start), closed.newest()), (None, None));
        for (ms, counter) in [(0, 1), (30, 2), (60, 3), (61, 4), (62, 5)] {
            closed.note(at(ms), stamp(counter).unwrap());
        }
        assert_eq!(closed.covering(at(0)), stamp(1));
        assert_eq!(closed.covering(at(1)), stamp(2));
        assert_eq!(closed.covering(at(60)), stamp(3), "one of each step is kept");
        assert_eq!(closed.covering(at(61)), stamp(5));
        assert_eq!(closed.covering(at(63)), None);
        assert_eq!(closed.newest(), Some(at(62)));
        for ms in 0..10_000 {
            closed.note(at(100 + 50 * ms), stamp(10 + ms).unwrap());
        }
        assert_eq!(closed.0.len(), KEPT);
    }
}
