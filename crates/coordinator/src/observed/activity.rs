//! Commit rate and latency of the last minutes, for `/v1/activity`. Kept in memory only.

use std::collections::VecDeque;
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_replication::report::CommitTotals;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;

pub(crate) const EVERY: Duration = Duration::from_secs(1);
/// Five minutes.
const SAMPLES_MAX: usize = 300;

/// The source's commits during about one second.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "ActivitySample")]
pub(crate) struct Sample {
    /// How long ago the sample was taken.
    age_seconds: f64,
    /// The source at that time.
    source: MemberName,
    /// Transactions that the quorum confirmed; `null` if the source's agent did not report.
    commits_per_second: Option<f64>,
    /// Their mean time from shipping to confirmation; `null` without transactions.
    latency_seconds: Option<f64>,
}

#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// The source, and the arrival and counters of its report, at the last sample.
    last: Option<(MemberName, Instant, CommitTotals)>,
    samples: VecDeque<(Instant, Sample)>,
}

impl Activity {
    pub fn add(
        &mut self,
        source: MemberName,
        report: Option<(Instant, CommitTotals)>,
        now: Instant,
    ) {
        let last = self.last.take().filter(|(member, ..)| *member == source);
        let change = last.zip(report).and_then(|((_, then, before), (at, totals))| {
            let count = totals.transactions.checked_sub(before.transactions)? as f64;
            let waited = totals.wait_us.checked_sub(before.wait_us)? as f64 / 1e6;
            let seconds = at.duration_since(then).as_secs_f64();
            (seconds > 0.0).then(|| (count / seconds, (count > 0.0).then(|| waited / count)))
        });
        self.last = report.map(|(at, totals)| (source.clone(), at, totals));
        let (commits_per_second, latency) = change.unzip();
        let latency_seconds = latency.flatten();
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        let sample = Sample { age_seconds: 0.0, source, commits_per_second, latency_seconds };
        self.samples.push_back((now, sample));
    }

    /// Oldest first.
    pub fn samples(&self, now: Instant) -> Vec<Sample> {
        let aged = |(at, sample): &(Instant, Sample)| Sample {
            age_seconds: now.duration_since(*at).as_secs_f64(),
            ..sample.clone()
        };
        self.samples.iter().map(aged).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_come_from_two_reports_of_one_source() {
        let (mut activity, mut now) = (Activity::default(), Instant::now());
        let mut add = |source: &str, totals: Option<(u64, u64)>| {
            now += EVERY * 2;
            let report =
                totals.map(|(transactions, wait_us)| (now, CommitTotals { transactions, wait_us }));
            activity.add(MemberName::new(source).unwrap(), report, now);
            let samples = activity.samples(now);
            assert!(samples.len() <= SAMPLES_MAX);
            let newest = samples.last().unwrap();
            (newest.commits_per_second, newest.latency_seconds)
        };
        assert_eq!(add("s1", Some((100, 0))), (None, None));
        assert_eq!(add("s1", Some((108, 2_000_000))), (Some(4.0), Some(0.25)));
        assert_eq!(add("s1", Some((108, 2_000_000))), (Some(0.0), None), "idle");
        assert_eq!(add("s1", Some((1, 1))), (None, None), "its agent has restarted");
        assert_eq!(add("s2", Some((500, 500))), (None, None), "another source");
        for _ in 0..SAMPLES_MAX {
            assert_eq!(add("s2", None), (None, None));
        }
    }
}
