//! How fast a server applies, and how much slower on a busy machine.
//!
//! A lagging server reveals its apply time per record. One that keeps up only runs at the source's speed, and reveals
//! nothing. So samples come in bursts, mostly at low load, and are stored by the machine's load, which is known
//! afterwards: frequent load levels never evict rare ones. A regularized linear regression over all samples fits the
//! logarithm of the time per record to the CPU and disk waits. With few samples, or all from similar load, it yields
//! their mean.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::pressure::Pressure;

/// A shorter burst is too imprecise, because an agent checks every 20 ms.
const SHORTEST: Duration = Duration::from_millis(100);
/// A longer one is cut into several samples.
const LONGEST: Duration = Duration::from_secs(1);
/// So many steps of [`LONGEST`] or more in close succession show a slow server, not one large transaction.
const SLOW_STEPS: u32 = 4;
/// The number of samples kept for each level of pressure, the newest.
const REMEMBERED: usize = 8;
/// Percent that make no difference: 5 levels each of processor and disk.
const LEVEL: u8 = 25;
/// A sample gains no more weight beyond this many records.
const RECORDS: u64 = 100;
/// The regularization, which keeps a slope flat until samples from both low and high load support one.
const REGULAR: f64 = 0.5;

/// A server's apply time per record while it is catching up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Pace {
    /// Nanoseconds per record under the current machine load.
    pub record_ns: u64,
    /// The apply time has not been measured under the current machine load.
    pub new: bool,
}

/// Follows one applier.
#[derive(Debug, Default)]
pub(super) struct Applying {
    burst: Option<Burst>,
    /// The last record applied, and when it was seen first; while there are more.
    last: Option<(u64, Instant)>,
    pressure: Pressure,
    /// Since that was read: how busy the machine is meanwhile, the next reading tells. The newest.
    fresh: VecDeque<Sample>,
    samples: BTreeMap<(u8, u8), VecDeque<Sample>>,
    fit: Option<Fit>,
    slow: Option<SlowSteps>,
}

/// A run of slow steps. It overrides the samples while it lasts, and is then forgotten.
#[derive(Debug, Clone, Copy)]
struct SlowSteps {
    count: u32,
    /// The applied record and the time after the first step.
    first: (u64, Instant),
    last: (u64, Instant),
}

impl SlowSteps {
    fn pace(self) -> Option<Pace> {
        let records = self.last.0.checked_sub(self.first.0).filter(|_| self.count >= SLOW_STEPS)?;
        let nanos = u64::try_from((self.last.1 - self.first.1).as_nanos()).ok()?;
        Some(Pace { record_ns: nanos.checked_div(records)?.max(1), new: false })
    }
}

/// The applier had this to do when it was looked at.
#[derive(Debug, Clone, Copy)]
struct Burst {
    since: Instant,
    from: u64,
    to: u64,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    /// Shares of 1.
    cpu: f64,
    disk: f64,
    /// Logarithm of the seconds for a record.
    pace: f64,
    weight: f64,
}

impl Applying {
    /// `reached`: up to where the server may apply, and has.
    pub fn look(&mut self, reached: Option<(u64, u64)>, now: Instant) {
        let Some((visible, applied)) = reached else {
            (self.burst, self.last, self.slow) = (None, None, None);
            return;
        };
        // An agent gives a server a tenth of a second's work at a time. If nothing moved for so long, the server was
        // away, or at one great transaction: that is no pace, and `busy` has told of it.
        let stood =
            |(last, since): (u64, Instant)| last != applied && now.duration_since(since) >= LONGEST;
        if self.last.is_some_and(stood) {
            self.burst = None;
            let last = (applied, now);
            let (count, first) = self.slow.map_or((0, last), |slow| (slow.count, slow.first));
            self.slow = Some(SlowSteps { count: count.saturating_add(1), first, last });
        }
        if applied >= visible {
            (self.last, self.slow) = (None, None);
        } else if self.last.is_none_or(|(last, _)| last != applied) {
            self.last = Some((applied, now));
            self.slow = self.slow.filter(|slow| now - slow.last.1 < LONGEST);
        }
        // The applied position went back, so it was reset.
        if let Some(burst) = self.burst.filter(|burst| burst.from <= applied) {
            let (records, took) = (applied - burst.from, now.duration_since(burst.since));
            let over = applied >= burst.to;
            // What came meanwhile came at the source's pace. It is the most of it where one looked late.
            let there = burst.to - burst.from >= applied.saturating_sub(burst.to);
            if records > 0 && there && (took >= LONGEST || over && took >= SHORTEST) {
                self.note(records, took);
            } else if !over {
                return;
            }
        }
        let more = applied < visible;
        self.burst = more.then_some(Burst { since: now, from: applied, to: visible });
    }

    /// How long the server has been applying one record; zero below a second.
    pub fn busy(&self, now: Instant) -> Duration {
        let busy = self.last.map(|(_, since)| now.duration_since(since));
        busy.filter(|busy| *busy >= LONGEST).unwrap_or_default()
    }

    #[expect(clippy::cast_precision_loss, reason = "an estimate")]
    fn note(&mut self, records: u64, took: Duration) {
        if self.fresh.len() == REMEMBERED {
            self.fresh.pop_front();
        }
        self.fresh.push_back(Sample {
            cpu: 0.0,
            disk: 0.0,
            pace: (took.as_secs_f64() / records as f64).ln(),
            weight: records.min(RECORDS) as f64 / RECORDS as f64,
        });
    }

    /// So busy was the machine since the last time.
    pub fn press(&mut self, pressure: Pressure) {
        let (before, now) = (level(self.pressure), level(pressure));
        self.pressure = pressure;
        let fresh = std::mem::take(&mut self.fresh);
        // While it calms down, what is from the busy time would pass for calm: a server that keeps up afterwards
        // would never put that right. What a busier time is said to be like is put right in the next one.
        if fresh.is_empty() || now.0 < before.0 || now.1 < before.1 {
            return;
        }
        let cpu = f64::from(pressure.cpu) / 100.0;
        let disk = f64::from(pressure.disk.unwrap_or(0)) / 100.0;
        let known = self.samples.entry(now).or_default();
        known.extend(fresh.into_iter().map(|one| Sample { cpu, disk, ..one }));
        known.drain(..known.len().saturating_sub(REMEMBERED));
        let samples: Vec<Sample> = self.samples.values().flatten().copied().collect();
        self.fit = Some(Fit::of(&samples));
    }

    /// `None` if the server has never lagged.
    pub fn pace(&self, pressure: Pressure) -> Option<Pace> {
        if let Some(pace) = self.slow.and_then(SlowSteps::pace) {
            return Some(pace);
        }
        let seconds = self.fit?.seconds(pressure);
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "within what was seen"
        )]
        let record_ns = (seconds * 1e9).max(1.0) as u64;
        Some(Pace { record_ns, new: !self.samples.contains_key(&level(pressure)) })
    }
}

fn level(pressure: Pressure) -> (u8, u8) {
    (pressure.cpu / LEVEL, pressure.disk.unwrap_or(0) / LEVEL)
}

/// A plane through the samples: their mean, and what the waits add.
#[derive(Debug, Clone, Copy)]
struct Fit {
    middle: Sample,
    cpu: f64,
    disk: f64,
    fastest: f64,
    slowest: f64,
}

impl Fit {
    /// Of at least one sample. Weighted least squares around the mean, so that two equations are left; what is
    /// regular about them keeps their determinant above zero whatever the samples are.
    fn of(samples: &[Sample]) -> Fit {
        let sum = |of: &dyn Fn(&Sample) -> f64| -> f64 {
            samples.iter().map(|one| one.weight * of(one)).sum()
        };
        let weight = sum(&|_| 1.0);
        let mean = |of: &dyn Fn(&Sample) -> f64| sum(of) / weight;
        let middle = Sample {
            cpu: mean(&|one| one.cpu),
            disk: mean(&|one| one.disk),
            pace: mean(&|one| one.pace),
            weight,
        };
        let cpu = |one: &Sample| one.cpu - middle.cpu;
        let disk = |one: &Sample| one.disk - middle.disk;
        let pace = |one: &Sample| one.pace - middle.pace;
        let (cpus, disks) = (sum(&|one| cpu(one).powi(2)), sum(&|one| disk(one).powi(2)));
        let both = sum(&|one| cpu(one) * disk(one));
        let (by_cpu, by_disk) =
            (sum(&|one| cpu(one) * pace(one)), sum(&|one| disk(one) * pace(one)));
        let (cpus, disks) = (cpus + REGULAR, disks + REGULAR);
        let determinant = cpus * disks - both * both;
        let paces = || samples.iter().map(|one| one.pace);
        Fit {
            middle,
            // Catching up loads the machine itself, so never conclude that load makes applying faster.
            cpu: ((by_cpu * disks - by_disk * both) / determinant).max(0.0),
            disk: ((by_disk * cpus - by_cpu * both) / determinant).max(0.0),
            fastest: paces().fold(f64::INFINITY, f64::min),
            slowest: paces().fold(f64::NEG_INFINITY, f64::max),
        }
    }

    /// For a record; never beyond what was seen.
    fn seconds(&self, pressure: Pressure) -> f64 {
        let cpu = f64::from(pressure.cpu) / 100.0 - self.middle.cpu;
        let disk = f64::from(pressure.disk.unwrap_or(0)) / 100.0 - self.middle.disk;
        let pace = self.middle.pace + self.cpu * cpu + self.disk * disk;
        pace.max(self.fastest).min(self.slowest).exp()
    }
}

#[cfg(test)]
mod tests;
