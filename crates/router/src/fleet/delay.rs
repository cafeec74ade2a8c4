//! How long a replica takes to apply a commit, and so whether a read should wait for it. [pure]

use std::time::Duration;

use tokio::time::Instant;
use wal::Timestamp;

/// How long a read waits for a replica before the source may serve it.
pub(super) const REPLICA_WAIT: Duration = Duration::from_millis(100);
/// A replica that takes longer on average is used only for reads that it can serve at once.
const AVERAGE_MAX: Duration = Duration::from_millis(50);
/// One long stall counts as no more than this, so that it is soon forgotten.
const SAMPLE_MAX: Duration = Duration::from_millis(200);
/// The average expires when a replica has had nothing to apply for this long.
const AVERAGE_VALID: Duration = Duration::from_secs(1);

/// Times one commit after another.
#[derive(Debug, Default)]
pub(super) struct ApplyDelay {
    /// A commit that the replica lacks, and since when.
    awaited: Option<(Timestamp, Instant)>,
    /// Moving average, in which a new sample has weight 1/8.
    average: Duration,
    sampled: Option<Instant>,
}

impl ApplyDelay {
    /// The replica has reached `applied`, and the cluster has committed up to `newest`.
    pub fn note(&mut self, applied: Option<Timestamp>, newest: Option<Timestamp>, now: Instant) {
        if let Some((_, since)) = self.awaited.take_if(|(awaited, _)| applied >= Some(*awaited)) {
            let sample = now.duration_since(since).min(SAMPLE_MAX);
            (self.average, self.sampled) = ((self.average * 7 + sample) / 8, Some(now));
        }
        if self.awaited.is_none() && applied < newest {
            self.awaited = newest.map(|newest| (newest, now));
        }
    }

    /// Whether a wait for this replica is likely to time out.
    pub fn is_lagging(&self, now: Instant) -> bool {
        let stalled = |(_, since): (Timestamp, Instant)| now.duration_since(since) > REPLICA_WAIT;
        let recent = self.sampled.is_some_and(|at| now.duration_since(at) < AVERAGE_VALID);
        recent && self.average > AVERAGE_MAX || self.awaited.is_some_and(stalled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_or_steadily_slow_replica_lags_until_it_is_quick_again() {
        let (mut delay, mut now, mut counter) = (ApplyDelay::default(), Instant::now(), 1);
        // Whether it lags just before and just after it applies a commit.
        let mut commit = |took_ms| {
            let (before, newest) = (Timestamp::new(counter, 0), Timestamp::new(counter + 1, 0));
            counter += 1;
            delay.note(before, newest, now);
            now += Duration::from_millis(took_ms);
            let waiting = delay.is_lagging(now);
            delay.note(newest, newest, now);
            (waiting, delay.is_lagging(now))
        };
        assert_eq!(commit(99), (false, false));
        assert_eq!(commit(60_000), (true, false));
        assert_eq!([80; 10].map(&mut commit)[9], (true, true));
        assert_eq!([1; 5].map(&mut commit)[4], (false, false));
        assert_eq!([150; 10].map(&mut commit)[9], (true, true));
        assert!(!delay.is_lagging(now + AVERAGE_VALID));
    }
}
