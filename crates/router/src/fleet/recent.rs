//! The commit timestamps that the agents have pushed lately. [pure]

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use wal::Timestamp;

/// With the agents' reporting interval, this stays below the second that the manual promises.
const SETTLED_AFTER: Duration = Duration::from_millis(500);
/// Timestamps that arrive within this time share an entry.
const STEP: Duration = Duration::from_millis(50);

/// Oldest first, with the time of arrival.
#[derive(Debug, Default)]
pub(super) struct Recent(VecDeque<(Instant, Timestamp)>);

impl Recent {
    pub fn note(&mut self, committed: Option<Timestamp>, now: Instant) {
        let Some(committed) = committed.filter(|_| committed > self.newest()) else { return };
        match self.0.back_mut() {
            Some((at, last)) if now.duration_since(*at) < STEP => *last = committed,
            _ => self.0.push_back((now, committed)),
        }
        self.0.drain(..self.settled_index(now));
    }

    pub fn newest(&self) -> Option<Timestamp> {
        self.0.back().map(|(_, timestamp)| *timestamp)
    }

    /// Covers every commit that a healthy replica has had time to apply.
    pub fn settled(&self, now: Instant) -> Option<Timestamp> {
        self.0.get(self.settled_index(now)).map(|(_, timestamp)| *timestamp)
    }

    /// The first timestamp after a start can be of any age, so it counts at once.
    fn settled_index(&self, now: Instant) -> usize {
        self.0.partition_point(|(at, _)| now.duration_since(*at) >= SETTLED_AFTER).saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_settled_after_half_a_second() {
        let start = Instant::now();
        let (at, stamp) = (|ms| start + Duration::from_millis(ms), |ms| Timestamp::new(ms, 0));
        let mut recent = Recent::default();
        recent.note(stamp(1), at(1));
        assert_eq!(recent.settled(at(1)), stamp(1));
        for ms in 1000..5000 {
            recent.note(stamp(ms), at(ms));
            recent.note(stamp(7), at(ms));
            let expected =
                if ms < 1500 { stamp(1)..=stamp(1) } else { stamp(ms - 500)..=stamp(ms - 450) };
            assert!(expected.contains(&recent.settled(at(ms))) && recent.0.len() < 13, "{ms}");
        }
        assert_eq!((recent.newest(), recent.settled(at(5500))), (stamp(4999), stamp(4999)));
    }
}
