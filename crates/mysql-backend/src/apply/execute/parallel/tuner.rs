//! How many sessions apply a backlog, and how large their runs are. Pure.
//!
//! It measures the rate under a backlog, tries the next number of sessions for a moment, and keeps that if it is faster.
//! Several sessions use more processor time for the same rows, so a tie goes to the smaller number.

use std::time::Duration;

use crate::apply::plan::run::BYTES_MAX;
use crate::apply::position::lock::SESSIONS_MAX;

const LEVELS: [usize; 4] = [1, 4, 8, SESSIONS_MAX];
/// A run is what one session applies in this time. Longer runs conflict more; shorter ones commit more often.
const RUN_TIME: Duration = Duration::from_millis(25);
/// A longer run reads more of its rows in key order, and so fewer pages.
const RUN_TIME_ON_DISK: Duration = Duration::from_millis(200);
const FIRST_RUN_BYTES: usize = 64 << 10;
/// One measurement lasts at least so long.
const WINDOW: Duration = Duration::from_millis(250);
/// A step that took longer has waited for something.
pub const STEP_MAX: Duration = Duration::from_secs(1);
/// More sessions must be so much faster.
const GAIN: f64 = 1.1;
/// Time under a backlog between two trials. It doubles with each one that changes nothing.
const PAUSE: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_secs(64);
/// With so many failures in one measurement, it goes back to one session.
const FAILURES_MAX: u32 = 2;

/// What is left to apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backlog {
    /// It would be over before a trial could pay.
    Short,
    Long,
    /// Long, and the server waits for page reads.
    OnDisk,
}

#[derive(Debug, Clone, Copy, Default)]
struct Window {
    bytes: usize,
    time: Duration,
    steps: usize,
    failures: u32,
}

#[derive(Debug)]
pub struct Tuner {
    /// Indexes into [`LEVELS`]: the one that is kept, and the one that is tried.
    level: usize,
    trial: Option<usize>,
    /// Bytes per second at `level`.
    rate: f64,
    window: Window,
    /// Steps to leave out of the measurement, while runs of an earlier level end.
    settling: usize,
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
            window: Window::default(),
            settling: 0,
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
        if self.settling > 0 {
            self.settling -= 1;
            return;
        }
        let sessions = self.sessions();
        let window = &mut self.window;
        (window.bytes, window.time) = (window.bytes + bytes, window.time + time.min(STEP_MAX));
        window.steps += 1;
        // Sessions tend to commit in waves.
        if window.time >= WINDOW && window.steps.is_multiple_of(sessions) {
            let Window { bytes, time, .. } = std::mem::take(window);
            self.measured(bytes, time, backlog);
        }
    }

    /// Runs were rolled back.
    pub fn failed(&mut self) {
        self.window.failures += 1;
        if self.window.failures >= FAILURES_MAX {
            self.gave_up();
        }
    }

    /// Goes back to one session until the next trial.
    pub fn gave_up(&mut self) {
        self.level = 0;
        self.end_trial();
        self.tries_more = true;
    }

    fn measured(&mut self, bytes: usize, time: Duration, backlog: Backlog) {
        let (rate, before) = (bytes as f64 / time.as_secs_f64(), self.sessions());
        if before == 1 {
            let run_time = if backlog == Backlog::OnDisk { RUN_TIME_ON_DISK } else { RUN_TIME };
            let bytes = bytes as u128 * run_time.as_micros() / time.as_micros();
            self.run_bytes = bytes.try_into().unwrap_or(usize::MAX);
        }
        match self.trial {
            None => {
                // The workload has changed.
                if rate < self.rate / 2.0 && self.level > 0 {
                    (self.until_trial, self.tries_more) = (Duration::ZERO, false);
                }
                (self.rate, self.until_trial) = (rate, self.until_trial.saturating_sub(time));
                if self.until_trial.is_zero() && self.fixed.is_none() && backlog != Backlog::Short {
                    self.tries_more = self.next_level(backlog).is_some() == self.tries_more;
                    self.trial = self.next_level(backlog);
                }
            }
            Some(tried) if self.is_better(rate) => {
                (self.level, self.rate, self.pause) = (tried, rate, PAUSE);
                match self.next_level(backlog) {
                    Some(next) => self.trial = Some(next),
                    None => self.end_trial(),
                }
            }
            Some(_) => self.end_trial(),
        }
        if self.sessions() != before {
            self.settling = if self.sessions() == 1 { 0 } else { before };
            tracing::debug!(
                before,
                rate,
                sessions = self.sessions(),
                "the applier tries another number of sessions"
            );
        }
    }

    fn is_better(&self, rate: f64) -> bool {
        if self.tries_more { rate > self.rate * GAIN } else { rate * GAIN > self.rate }
    }

    /// One session with page prefetch already has many reads under way, so a few sessions would not beat it.
    fn next_level(&self, backlog: Backlog) -> Option<usize> {
        match self.tries_more {
            true if backlog == Backlog::OnDisk && self.level == 0 => Some(LEVELS.len() - 1),
            true => Some(self.level + 1).filter(|next| *next < LEVELS.len()),
            false => self.level.checked_sub(1),
        }
    }

    fn end_trial(&mut self) {
        (self.trial, self.window, self.settling) = (None, Window::default(), 0);
        (self.until_trial, self.tries_more) = (self.pause, !self.tries_more);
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
            let step =
                if tuner.sessions() == 1 { 3 * tuner.run_bytes() } else { tuner.run_bytes() };
            let took = Duration::from_secs_f64(step as f64 / f64::from(rate) / 1000.0);
            tuner.applied(step, took, Backlog::Long);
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
