//! Timers for periodic checks. They fire at multiples of their period, so that an idle process wakes once for all of
//! them.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep, interval_at, sleep_until};

static ORIGIN: OnceLock<Instant> = OnceLock::new();

/// Aligns this process's timers. Simulations do not call it: each of their runtimes has its own clock.
pub fn align() {
    ORIGIN.get_or_init(Instant::now);
}

/// The last multiple of `period` after `origin` that is not after `now`.
fn last(origin: Option<Instant>, now: Instant, period: Duration) -> Instant {
    let since = origin.map_or(0, |origin| now.saturating_duration_since(origin).as_nanos());
    now - Duration::from_nanos_u128(since.checked_rem(period.as_nanos()).unwrap_or(0))
}

/// When a check with this period is due next: after now, and no later than one period from now.
pub fn next(period: Duration) -> Instant {
    last(ORIGIN.get().copied(), Instant::now(), period) + period
}

/// Sleeps until [`next`]. Not for a wait that must last the whole period.
pub fn pause(period: Duration) -> Sleep {
    sleep_until(next(period))
}

/// Ticks at once, and then each period. Missed ticks are not made up for.
pub fn interval(period: Duration) -> Interval {
    let mut ticks = interval_at(last(ORIGIN.get().copied(), Instant::now(), period), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_that_began_at_different_times_are_due_together_and_never_late() {
        let (origin, period) = (Instant::now(), Duration::from_millis(200));
        for micros in (0..1_000_000).step_by(12_500) {
            let now = origin + Duration::from_micros(micros);
            let due = last(Some(origin), now, period) + period;
            assert!(now < due && due <= now + period, "{micros}");
            assert_eq!((due - origin).as_nanos() % period.as_nanos(), 0, "{micros}");
            assert_eq!(last(None, now, period), now);
        }
    }
}
