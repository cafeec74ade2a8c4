//! Records when this process saw a position advance, to measure lag in seconds.
//!
//! No other machine's clock is involved. The history is not persisted, so after a restart lag counts from that
//! restart.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// When each point was reached: an LSN by the commit point, or a timestamp by the most advanced server.
#[derive(Debug)]
pub struct History<P> {
    samples: VecDeque<(Instant, P)>,
    newest: Option<Instant>,
}

impl<P> Default for History<P> {
    fn default() -> History<P> {
        History { samples: VecDeque::new(), newest: None }
    }
}

impl<P: Copy + Ord> History<P> {
    /// The resolution of a lag in seconds.
    const STEP: Duration = Duration::from_millis(50);
    /// Ten minutes of steady commits. A longer lag is capped at the age of the oldest sample.
    const SAMPLES: usize = 12_000;

    /// Records that `point` was reached at `now`.
    pub fn note(&mut self, point: P, now: Instant) {
        self.newest = Some(now);
        if let Some((at, last)) = self.samples.back_mut()
            && now.duration_since(*at) < Self::STEP
        {
            *last = point;
            return;
        }
        if self.samples.len() == Self::SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back((now, point));
    }

    /// The oldest point that is kept. The times of earlier points are unknown.
    pub fn first(&self) -> Option<P> {
        self.samples.front().map(|(_, point)| *point)
    }

    /// When the position first went past `other`. `None` if `other` has caught up.
    pub fn passed(&self, other: Option<P>) -> Option<Instant> {
        let first = self.samples.partition_point(|(_, point)| Some(*point) <= other);
        self.samples.get(first).map(|(at, _)| *at)
    }

    /// When the last point was recorded. An idle source's commit point advances each second.
    pub fn newest(&self) -> Option<Instant> {
        self.newest
    }
}

#[cfg(test)]
mod tests {
    use wal::Lsn;

    use super::*;

    fn lsn(number: u64) -> Lsn {
        Lsn::new(number).unwrap()
    }

    #[test]
    fn lag_is_the_time_since_the_commit_point_passed() {
        let mut history = History::default();
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        assert_eq!(history.passed(None), None);
        for (ms, number) in [(0, 1), (100, 5), (120, 7), (160, 9)] {
            history.note(lsn(number), at(ms));
        }
        assert_eq!(history.passed(None), Some(at(0)));
        assert_eq!(history.passed(Some(lsn(1))), Some(at(100)));
        assert_eq!(history.passed(Some(lsn(6))), Some(at(100)), "within one step");
        assert_eq!(history.passed(Some(lsn(7))), Some(at(160)));
        assert_eq!(history.passed(Some(lsn(9))), None);
        for step in 0..20_000 {
            history.note(lsn(10 + step), at(200 + 50 * step));
        }
        assert_eq!(history.samples.len(), History::<Lsn>::SAMPLES);
    }
}
