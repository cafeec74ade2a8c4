//! How many sessions apply a backlog, and how large their runs are. Pure.
//!
//! It measures the rate under a backlog, tries the next number of sessions for a moment, and keeps that if it is faster.
//! Several sessions use more processor time for the same rows, so a tie goes to the smaller number.

use std::time::Duration;

use super::rate::Meter;
use crate::apply::plan::run::BYTES_MAX;
use crate::apply::position::lock::SESSIONS_MAX;

const LEVELS: [usize; 4] = [1, 4, 8, SESSIONS_MAX];
/// A run is what one session applies in this time. Longer runs conflict more; shorter ones commit more often.
const RUN_TIME: Duration = Duration::from_millis(25);
/// A longer run reads more of its rows in key order, and so fewer pages.
const RUN_TIME_ON_DISK: Duration = Duration::from_millis(200);
const FIRST_RUN_BYTES: usize = 64 << 10;
/// The rate of several sessions does not make runs shorter than this.
const SHRUNK_RUN_BYTES: usize = 32 << 10;
/// More sessions must be so much faster.
const GAIN: f64 = 1.1;
/// A shorter backlog is not worth a trial, which may be slower.
const TRIAL_FROM: Duration = Duration::from_secs(1);
/// Time under a backlog between two trials. It doubles with each one that changes nothing.
const PAUSE: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// With so many failures in one measurement, it goes back to one session.
const FAILURES_MAX: u32 = 2;

/// What is left to apply.
#[derive(Debug, Clone, Copy)]
pub struct Backlog {
    /// An estimate.
    pub bytes: f64,
    /// The server waits for page reads.
    pub is_on_disk: bool,
}

impl Backlog {
    /// For a backlog whose size is not known.
    pub const LONG: Backlog = Backlog { bytes: f64::INFINITY, is_on_disk: false };
}

#[derive(Debug)]
pub struct Tuner {
    /// Indexes into [`LEVELS`]: the one that is kept, and the one that is tried.
    level: usize,
    trial: Option<usize>,
    /// Bytes per second at `level`.
    rate: f64,
    meter: Meter,
    failures: u32,
    until_trial: Duration,
    pause: Duration,
    tries_more: bool,
    run_bytes: usize,
    /// Sessions, and perhaps the size of a run, that do not change.
    fixed: Option<(usize, Option<usize>)>,
}

impl Tuner {
    /// `fixed` is `SESSIONS` or `SESSIONS:RUN_BYTES`, for tests and benchmarks.
    pub fn new(fixed: Option<&str>) -> Tuner {
        let fixed = fixed.and_then(|text| {
            let (sessions, bytes) = text.split_once(':').unwrap_or((text, ""));
            Some((sessions.parse::<usize>().ok()?.clamp(1, SESSIONS_MAX), bytes.parse().ok()))
        });
        Tuner {
            level: 0,
            trial: None,
            rate: 0.0,
            meter: Meter::default(),
            failures: 0,
            until_trial: Duration::ZERO,
            pause: PAUSE,
            tries_more: true,
            run_bytes: FIRST_RUN_BYTES,
            fixed,
        }
    }

    /// With a fixed number, the first measurement is still that of one session, unless the size of a run is fixed too.
    pub fn sessions(&self) -> usize {
        match self.fixed {
            Some((sessions, bytes)) if bytes.is_some() || self.rate > 0.0 => sessions,
            _ => LEVELS[self.trial.unwrap_or(self.level)],
        }
    }

    /// Then the number of runs does not depend on the server's speed.
    pub fn has_fixed_runs(&self) -> bool {
        matches!(self.fixed, Some((_, Some(_))))
    }

    pub fn run_bytes(&self) -> usize {
        self.fixed.and_then(|(_, bytes)| bytes).unwrap_or(self.run_bytes).clamp(1, BYTES_MAX / 2)
    }

    /// A batch or a run has committed under a backlog, `time` after the one before it.
    pub fn applied(&mut self, bytes: usize, time: Duration, backlog: Backlog) {
        let before = self.sessions();
        self.until_trial = self.until_trial.saturating_sub(time);
        let Some(rate) = self.meter.add(bytes, time, before) else { return };
        self.failures = 0;
        let run_time = if backlog.is_on_disk { RUN_TIME_ON_DISK } else { RUN_TIME };
        if self.trial.is_none() {
            // One session alone would apply at least its share, and no more than all of them.
            let all = (rate * run_time.as_secs_f64()) as usize;
            // Where commits are slow, shorter runs lower the rate again, and would shrink to nothing.
            let most = if before == 1 { all } else { all.max(SHRUNK_RUN_BYTES) };
            self.run_bytes = self.run_bytes.clamp(all / before, most);
        }
        self.choose(rate, backlog);
        if self.sessions() != before {
            let sessions = self.sessions();
            self.meter = Meter::after(if sessions == 1 { 0 } else { before }, self.goal());
            tracing::debug!(before, rate, sessions, "the applier tries another number of sessions");
        }
    }

    /// Runs were rolled back.
    pub fn failed(&mut self) {
        self.failures += 1;
        if self.failures >= FAILURES_MAX {
            self.gave_up();
        }
    }

    /// Goes back to one session until the next trial.
    pub fn gave_up(&mut self) {
        (self.level, self.meter, self.failures) = (0, Meter::default(), 0);
        self.end_trial();
    }

    fn choose(&mut self, rate: f64, backlog: Backlog) {
        match self.trial {
            None => {
                // The workload has changed.
                if rate < self.rate / 2.0 && self.level > 0 {
                    (self.until_trial, self.tries_more) = (Duration::ZERO, false);
                }
                self.rate = rate;
                let is_long = backlog.bytes >= rate * TRIAL_FROM.as_secs_f64();
                if self.until_trial.is_zero() && self.fixed.is_none() && is_long {
                    self.tries_more = self.next_level(backlog).is_some() == self.tries_more;
                    self.trial = self.next_level(backlog);
                }
            }
            Some(tried) if rate > self.goal() => {
                (self.level, self.rate, self.pause) = (tried, rate, PAUSE);
                match self.next_level(backlog) {
                    Some(next) => self.trial = Some(next),
                    None => self.end_trial(),
                }
            }
            Some(_) => self.end_trial(),
        }
    }

    /// The rate that a trial must exceed.
    fn goal(&self) -> f64 {
        match self.trial {
            None => 0.0,
            Some(_) if self.tries_more => self.rate * GAIN,
            Some(_) => self.rate / GAIN,
        }
    }

    /// One session with page prefetch already has many reads under way, so a few sessions would not beat it.
    fn next_level(&self, backlog: Backlog) -> Option<usize> {
        match self.tries_more {
            true if backlog.is_on_disk && self.level == 0 => Some(LEVELS.len() - 1),
            true => Some(self.level + 1).filter(|next| *next < LEVELS.len()),
            false => self.level.checked_sub(1),
        }
    }

    fn end_trial(&mut self) {
        (self.trial, self.until_trial, self.tries_more) = (None, self.pause, !self.tries_more);
        self.pause = PAUSE_MAX.min(self.pause * 2);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Applies a backlog for so long, at `rates[i]` kB/s with `LEVELS[i]` sessions. Returns the mean rate.
    fn apply(tuner: &mut Tuner, rates: [u32; 4], seconds: u64) -> f64 {
        let (mut time, mut bytes) = (Duration::ZERO, 0);
        while time.as_secs() < seconds {
            let rate = rates[LEVELS.iter().position(|level| *level == tuner.sessions()).unwrap()];
            // The main session's batches take 50 to 100 ms.
            let step = if tuner.sessions() == 1 { 75 * rate as usize } else { tuner.run_bytes() };
            let took = Duration::from_secs_f64(step as f64 / f64::from(rate) / 1000.0);
            tuner.applied(step, took, Backlog::LONG);
            (time, bytes) = (time + took, bytes + step);
        }
        bytes as f64 / time.as_secs_f64() / 1000.0
    }

    /// Rates that rise to a peak at some level, and fall after it.
    fn rates() -> impl Strategy<Value = [u32; 4]> {
        (0_usize..4, 2_000_u32..20_000, [12_u32..30, 12..30, 12..30]).prop_map(
            |(peak, top, steps)| {
                let fall = |rate: u32, step: &u32| rate * 10 / step;
                [0, 1, 2, 3]
                    .map(|at: usize| steps[at.min(peak)..at.max(peak)].iter().fold(top, fall))
            },
        )
    }

    proptest! {
        #[test]
        fn it_finds_the_best_number_and_follows_a_change(first in rates(), second in rates()) {
            let mut tuner = Tuner::new(None);
            for (rates, settling) in [(first, 10), (second, 140)] {
                apply(&mut tuner, rates, settling);
                let best = f64::from(*rates.iter().max().unwrap());
                let reached = apply(&mut tuner, rates, 200);
                prop_assert!(reached > 0.97 * best, "{reached} of {rates:?}");
            }
        }
    }

    proptest! {
        /// A history has some seconds of work, and then one step that has waited.
        #[test]
        fn locks_and_pauses_do_not_mislead_it(
            rates in rates(),
            history in prop::collection::vec((0_u64..5, 1_usize..100_000, 100_u64..60_000), 1..4),
        ) {
            let mut tuner = Tuner::new(None);
            for (at, (seconds, bytes, millis)) in history.into_iter().enumerate() {
                apply(&mut tuner, rates, seconds + u64::from(at > 0));
                tuner.applied(bytes, Duration::from_millis(millis), Backlog::LONG);
            }
            let best = f64::from(*rates.iter().max().unwrap());
            let reached = apply(&mut tuner, rates, 30);
            prop_assert!(reached > 0.9 * best, "{reached} of {rates:?}");
            let alone = f64::from(rates[0]) * 1000.0 * RUN_TIME.as_secs_f64();
            prop_assert!(tuner.run_bytes as f64 > 0.9 * alone, "runs of {} bytes", tuner.run_bytes);
        }
    }

    #[test]
    fn a_short_backlog_after_a_lock_gets_no_trial() {
        let mut tuner = Tuner::new(None);
        let left = |steps: u32| Backlog { bytes: f64::from(steps) * 500e3, is_on_disk: false };
        tuner.applied(2000, Duration::from_secs(10), left(20));
        for steps in (0..20).rev() {
            tuner.applied(500_000, Duration::from_millis(50), left(steps));
            assert_eq!(tuner.sessions(), 1);
        }
    }

    #[test]
    fn slow_commits_do_not_shrink_the_runs_to_nothing() {
        let mut tuner = Tuner::new(Some("4"));
        apply(&mut tuner, [8000; 4], 3);
        for _ in 0..500 {
            tuner.applied(tuner.run_bytes(), Duration::from_millis(60), Backlog::LONG);
        }
        assert!(tuner.run_bytes() >= SHRUNK_RUN_BYTES, "{}", tuner.run_bytes());
    }

    #[test]
    fn repeated_failures_lead_back_to_one_session() {
        let mut tuner = Tuner::new(None);
        apply(&mut tuner, [1000, 3000, 5000, 8000], 3);
        tuner.failed();
        assert_eq!(tuner.sessions(), 16);
        tuner.failed();
        assert_eq!(tuner.sessions(), 1);
    }
}
