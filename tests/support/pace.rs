//! How fast background clients work: slowly while a test waits for something else, which saves processor time,
//! and at full speed while it waits for writes or injects a fault.

use std::time::Duration;

use tokio::sync::watch;

/// A client's average pause, for each client that there is: together they make four writes a second.
const PAUSE_PER_CLIENT: Duration = Duration::from_millis(250);
/// Writes per client that follow a burst, so that a fault right after it meets COMMITs in flight.
const AFTER_BURST: u64 = 8;

/// Shared by a test and its clients.
#[derive(Clone)]
pub struct Pace {
    clients: u32,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    acknowledged: u64,
    /// No client pauses until this many writes are acknowledged.
    burst_until: u64,
    /// How many callers want full speed now.
    full_speed: u32,
}

/// No client pauses while this exists.
#[must_use]
pub struct FullSpeed(watch::Sender<State>);

impl Drop for FullSpeed {
    fn drop(&mut self) {
        self.0.send_modify(|state| state.full_speed -= 1);
    }
}

impl Pace {
    pub fn new(clients: u32) -> Pace {
        Pace { clients, state: watch::Sender::default() }
    }

    /// A client calls this before each operation.
    pub async fn pause(&self) {
        let pause = (PAUSE_PER_CLIENT * self.clients).mul_f64(rand::random_range(0.0..2.0));
        let mut state = self.state.subscribe();
        let hurried = |now: &State| now.full_speed > 0 || now.acknowledged < now.burst_until;
        drop(tokio::time::timeout(pause, state.wait_for(hurried)).await);
    }

    pub fn count_write(&self) {
        self.state.send_modify(|state| state.acknowledged += 1);
    }

    pub fn acknowledged(&self) -> u64 {
        self.state.borrow().acknowledged
    }

    pub fn full_speed(&self) -> FullSpeed {
        self.state.send_modify(|state| state.full_speed += 1);
        FullSpeed(self.state.clone())
    }

    /// Runs the clients at full speed, and returns when `target` writes have been acknowledged.
    pub async fn burst_until(&self, target: u64) {
        let end = target + AFTER_BURST * u64::from(self.clients);
        self.state.send_modify(|state| state.burst_until = state.burst_until.max(end));
        drop(self.state.subscribe().wait_for(|state| state.acknowledged >= target).await);
    }
}
