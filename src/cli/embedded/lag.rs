//! The lag of `tail --source` and `mirror`: the age of the oldest commit that is not known to be delivered. Pure.

use plimsoll_agent::CommitTime;

/// An answer of the source that is at most so many microseconds old counts as current.
const FRESH: i64 = 3_000_000;

/// Times are Unix microseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facts {
    pub now: i64,
    /// The start of the process.
    pub started: i64,
    /// The log has everything that the source had committed by then.
    pub captured: Option<i64>,
    pub commit: CommitTime,
    /// Since when there is no delivered position, as during a snapshot or a copy.
    pub without_position: Option<i64>,
}

impl Facts {
    /// `None` for the first moments of a process, in which an idle source would look like a backlog.
    pub fn seconds(self) -> Option<f64> {
        let Facts { now, started, captured, commit, without_position } = self;
        if now - started <= FRESH && (captured.is_none() || without_position.is_some()) {
            return None;
        }
        let since = match commit {
            CommitTime::Next(commit) => commit,
            CommitTime::Last(_) if captured.is_some_and(|at| now - at <= FRESH) => now,
            // The source may have committed anything since.
            CommitTime::Last(last) => captured.max(last).unwrap_or(started),
        };
        let since = since.min(without_position.unwrap_or(now));
        Some((now - since).max(0) as f64 / 1e6)
    }
}

#[cfg(test)]
mod tests {
    use CommitTime::{Last, Next};

    use super::*;

    #[test]
    fn lag_counts_from_the_oldest_commit_that_may_be_undelivered() {
        let micros = |seconds: i64| seconds * 1_000_000;
        for (what, started, captured, commit, without_position, expected) in [
            ("idle", 900, Some(999), Last(Some(micros(5))), None, Some(0)),
            ("stalled since before a restart", 990, Some(999), Next(micros(400)), None, Some(600)),
            ("source unreachable", 900, Some(950), Last(Some(micros(5))), None, Some(50)),
            ("capturing a backlog", 900, None, Last(Some(micros(700))), None, Some(300)),
            ("capture never began", 900, None, Last(None), None, Some(100)),
            ("copying an idle source", 900, Some(999), Last(None), Some(900), Some(100)),
            ("the source's clock is ahead", 900, Some(999), Next(micros(1060)), None, Some(0)),
            ("starting", 999, None, Last(Some(micros(5))), Some(999), None),
        ] {
            let (now, started, captured) = (micros(1000), micros(started), captured.map(micros));
            let without_position = without_position.map(micros);
            let lag = Facts { now, started, captured, commit, without_position }.seconds();
            assert_eq!(lag.map(|seconds| seconds as i64), expected, "{what}");
        }
    }
}
