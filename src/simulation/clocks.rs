//! Each member's wall clock.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll_node::wall_clock::Time;
use plimsoll_replication::timestamp::WallClock;

/// The start time of every run, so that a seed gives the same timestamps.
pub(super) const BEGIN: Duration = Duration::from_secs(1_800_000_000);
const YEAR: i64 = 365 * 86_400_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wrong {
    /// In microseconds.
    Ahead(i64),
    Frozen,
}

impl Wrong {
    pub const ALL: [Wrong; 4] =
        [Wrong::Ahead(YEAR), Wrong::Ahead(-YEAR), Wrong::Ahead(3_000_000), Wrong::Frozen];
}

/// Correct until a fault sets it.
#[derive(Debug, Clone, Default)]
pub(super) struct HostClock(Arc<Mutex<Option<Wrong>>>);

impl HostClock {
    pub fn set(&self, wrong: Option<Wrong>) {
        *self.0.lock().unwrap() = wrong;
    }

    pub fn reader(&self) -> WallClock {
        let wrong = self.0.clone();
        WallClock(Arc::new(move || match *wrong.lock().unwrap() {
            None => Time::now().micros(),
            Some(Wrong::Ahead(micros)) => Time::now().micros() + micros,
            Some(Wrong::Frozen) => BEGIN.as_micros() as i64,
        }))
    }
}
