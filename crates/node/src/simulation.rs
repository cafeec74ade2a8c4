//! Hooks for the simulation: whether one is running, and its wall clocks, which jump.

use std::cell::Cell;

thread_local! {
    /// The error of the simulated wall clocks, in microseconds. A simulation runs on one thread.
    static CLOCK_ERROR: Cell<i64> = const { Cell::new(0) };
}

/// Whether this thread runs a simulated host.
pub fn is_running() -> bool {
    turmoil::in_simulation()
}

/// The simulated wall-clock time, in microseconds since 1970 UTC. `None` outside a simulation.
pub(crate) fn now_micros() -> Option<i64> {
    let since = turmoil::in_simulation().then(turmoil::since_epoch)??;
    Some(since.as_micros() as i64 + CLOCK_ERROR.get())
}

/// Sets the error of the simulated wall clocks, in microseconds.
pub fn jump(micros: i64) {
    CLOCK_ERROR.set(micros);
}
