//! A member's measurements of itself: how good a source it would be, and how much its log should weigh. [pure]
//!
//! Any eligible member is a safe successor (I7); these figures only say which one is the best.
//!
//! Promotions are too rare to learn from, so their cost is estimated from parts that can be measured all the time:
//! - *Time to writable* is the time that the server needs to apply its backlog. Whenever it lags, its apply time per
//!   record and the machine's load are measured. [`apply`] learns one from the other, in the agent, so that the model
//!   outlives any coordinator. The rest of a promotion is a sequence of queries to that server. Their latency is
//!   measured too, because a slow server may still keep up by applying large batches.
//! - *Commit delay* as source is computed from measurements: one such query, the local fsync, and a round trip and an
//!   fsync at as many other members as the quorum policy requires (`coordinator/delays.rs`).

pub mod apply;
pub mod pressure;
mod window;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use wal::LogPoint;

use apply::{Applying, Pace};
use pressure::Pressure;
use window::Window;

/// The measurements that one member reports. All are integers, so none can be NaN.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Performance {
    /// The fsync latency of its log over the last minute.
    pub flush: Option<Quantiles>,
    /// The median round-trip time to each other member over the last minute, in microseconds.
    pub trips_us: BTreeMap<MemberName, u64>,
    /// How busy its machine is.
    pub pressure: Option<Pressure>,
    /// Its server's apply time per record, if it has been measured.
    pub pace: Option<Pace>,
    /// How long its server has been applying the current record, in milliseconds; 0 below one second.
    pub busy_ms: u64,
    /// On a replica: the median time of recent pings of its server, in microseconds.
    pub answer_us: Option<u64>,
}

/// Latency quantiles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Quantiles {
    /// The median, in microseconds.
    pub half_us: u64,
    /// The p99, in microseconds.
    pub most_us: u64,
}

/// Few, so that a load that began seconds ago is visible.
const ANSWERS: usize = 15;

/// Keeps what is measured. Memory is bounded by the number of members.
#[derive(Debug, Default)]
pub struct Meter {
    flushes: Window,
    flushed: Option<LogPoint>,
    trips: BTreeMap<MemberName, Window>,
    pressure: Option<Pressure>,
    applying: Applying,
    answers: VecDeque<Duration>,
}

impl Meter {
    /// Records that the log is flushed up to `point`, and that the last fsync took `took` (zero right after a start).
    /// A repeated point is ignored.
    pub fn flushed(&mut self, point: Option<LogPoint>, took: Duration, now: Instant) {
        if point != self.flushed && !took.is_zero() {
            self.flushes.note(took, now);
        }
        self.flushed = point;
    }

    /// A round trip to another member.
    pub fn trip(&mut self, member: &MemberName, took: Duration, now: Instant) {
        self.trips.entry(member.clone()).or_default().note(took, now);
    }

    /// A replica's server has answered a ping.
    pub fn answered(&mut self, took: Duration) {
        self.answers.push_front(took);
        self.answers.truncate(ANSWERS);
    }

    /// Forgets removed members.
    pub fn keep(&mut self, members: &[MemberName]) {
        self.trips.retain(|member, _| members.contains(member));
    }

    /// How busy the machine is now, and was since the last time.
    pub fn press(&mut self, pressure: Option<Pressure>) {
        self.pressure = pressure;
        self.applying.press(pressure.unwrap_or_default());
    }

    /// The server may apply up to record `visible` and has `applied`; `None`: it does not follow.
    pub fn applies(&mut self, reached: Option<(u64, u64)>, now: Instant) {
        self.applying.look(reached, now);
        if reached.is_none() {
            self.answers.clear();
        }
    }

    /// The figures of now.
    pub fn figures(&mut self, now: Instant) -> Performance {
        let trips = self.trips.iter_mut();
        let trips = trips
            .filter_map(|(member, window)| Some((member.clone(), window.quantiles(now)?.half_us)));
        let mut answers = Vec::from(self.answers.clone());
        answers.sort_unstable();
        Performance {
            answer_us: answers
                .get(answers.len() / 2)
                .and_then(|half| half.as_micros().try_into().ok()),
            flush: self.flushes.quantiles(now),
            trips_us: trips.collect(),
            pressure: self.pressure,
            pace: self.applying.pace(self.pressure.unwrap_or_default()),
            busy_ms: self.applying.busy(now).as_millis().try_into().unwrap_or(u64::MAX),
        }
    }
}
