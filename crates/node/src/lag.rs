//! When a point was passed that others must pass, too, as this process learned it: what a lag in seconds
//! is counted from.
//!
//! No clock of another machine has a part in it. Plain data, lost with the process: after a start a lag
//! is counted from then.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// When it came to which point: the commit point to a record, the first server to a timestamp.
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
    /// Ten minutes of steady commits; a lag that is longer is shown as at least this.
    const SAMPLES: usize = 12_000;

    /// It has come to `point`.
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

    /// The first that is remembered: when it passed what is before that is not known.
    pub fn first(&self) -> Option<P> {
        self.samples.front().map(|(_, point)| *point)
    }

    /// When it passed where another is: `None` where nothing is missing there.
    pub fn passed(&self, other: Option<P>) -> Option<Instant> {
        let first = self.samples.partition_point(|(_, point)| Some(*point) <= other);
        self.samples.get(first).map(|(at, _)| *at)
    }

    /// When it was last heard to move; an idle source's commit point does so each second.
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
