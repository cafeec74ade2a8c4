//! Measures the applier's rate, without the time that it has waited for a lock or was paused. Pure.
//!
//! A measurement is the median of three samples, so one step of any length does not change it.

use std::time::Duration;

/// A sample lasts at least so long.
const SAMPLE: Duration = Duration::from_millis(80);

#[derive(Debug, Default)]
pub struct Meter {
    /// Steps to leave out.
    settling: usize,
    bytes: usize,
    time: Duration,
    steps: usize,
    /// Bytes per second.
    samples: Vec<f64>,
    goal: f64,
}

impl Meter {
    /// Begins once so many runs that are under way have ended. It ends early if the rate cannot reach `goal`.
    pub fn after(runs: usize, goal: f64) -> Meter {
        Meter { settling: runs, goal, ..Meter::default() }
    }

    /// Adds a step of one of so many `sessions`. Returns the bytes per second if that completes a measurement.
    pub fn add(&mut self, bytes: usize, time: Duration, sessions: usize) -> Option<f64> {
        if self.settling > 0 {
            self.settling -= 1;
            return None;
        }
        (self.bytes, self.time, self.steps) =
            (self.bytes + bytes, self.time + time, self.steps + 1);
        // Sessions tend to commit in waves.
        if self.time < SAMPLE || !self.steps.is_multiple_of(sessions) {
            return None;
        }
        let Meter { bytes, time, mut samples, goal, .. } = std::mem::take(self);
        samples.push(bytes as f64 / time.as_secs_f64());
        samples.sort_by(f64::total_cmp);
        match samples[..] {
            [_, median, _] => return Some(median),
            [_, higher] if higher < goal => return Some(higher),
            _ => (self.samples, self.goal) = (samples, goal),
        }
        None
    }
}
