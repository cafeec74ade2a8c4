//! A shipper's timestamps. They follow `clock`, inside a range that is extended in the background, so that a commit
//! makes no round trip to the timestamp servers.
//!
//! To reserve is to raise a majority of the servers to the range's end, so a later shipper begins above it (I10). A deposed
//! shipper may still extend its range into its successor's. The low byte, which is from the epoch, keeps them apart.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::poll;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;
use wal::{Epoch, Timestamp};

use super::clock::Clock;
use super::{Server, TimestampClient};

/// A source that is cut off from the timestamp servers stops after this, even if it keeps a commit quorum.
const LIFETIME: Duration = Duration::from_secs(2);
const RENEW_EVERY: Duration = Duration::from_millis(200);
/// A range reaches this many microseconds past the clock. A successor begins that much ahead of it.
const AHEAD: u64 = 500_000;
/// The commit wait does not cover a timestamp that is further ahead of the clock, as after a majority's clocks have stepped back.
const AHEAD_MAX: Duration = Duration::from_secs(5);
/// Set in the low byte of a shipper's timestamps, and in no server's id.
const OF_A_SHIPPER: u8 = 0x80;

/// The last counters of a range. The clock does not skip them, so commits continue while a renewal is late.
fn spare() -> u64 {
    if super::uses_small_ranges() { 16 } else { 1 << 17 }
}

/// For one epoch, and created after its adoption.
#[derive(Debug)]
pub struct Reservation {
    shared: Arc<Shared>,
    low_byte: u8,
    /// Aborted when this is dropped.
    _renewing: JoinSet<()>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Asks for a renewal before its time.
    running_out: Notify,
    /// A renewal has succeeded or failed.
    renewed: Notify,
}

#[derive(Debug, Default)]
struct State {
    clock: Clock,
    range: Range,
    /// Of the last renewal, until a caller gets it.
    failure: Option<Error>,
}

impl Reservation {
    /// Begins to reserve, above `adopted`: the log's last timestamp. `own` is this member's name and server.
    pub fn new(
        client: Arc<TimestampClient>,
        own: (MemberName, Server),
        epoch: Epoch,
        adopted: Option<Timestamp>,
    ) -> Reservation {
        let (shared, mut renewing) = (Arc::new(Shared::default()), JoinSet::new());
        let adopted = adopted.map_or(0, Timestamp::counter);
        renewing.spawn(renew(shared.clone(), client, own, adopted));
        let low_byte = OF_A_SHIPPER | epoch.get().to_le_bytes()[0];
        Reservation { shared, low_byte, _renewing: renewing }
    }

    /// `count` ascending timestamps, above all that this has returned. Waits only if the range is used up or has expired.
    ///
    /// # Errors
    /// As [`TimestampClient::take`].
    pub async fn take(&mut self, count: usize) -> Result<Vec<Timestamp>, Error> {
        let mut taken = Vec::with_capacity(count);
        loop {
            let renewed = self.shared.renewed.notified();
            {
                let (mut state, now) = (self.shared.state(), Instant::now());
                let time = state.clock.at(now);
                // A timestamp below the clock could lie below that of its cause in another cluster (I27).
                let is_late = state.clock.max_skew.is_some() && !state.range.reaches(time);
                let wanted = if is_late { 0 } else { count - taken.len() };
                let counters = state.range.take(wanted as u64, time, now);
                taken.extend(counters.filter_map(|counter| Timestamp::new(counter, self.low_byte)));
                if state.range.is_running_out() {
                    self.shared.running_out.notify_one();
                }
                if taken.len() == count {
                    return Ok(taken);
                }
                state.failure.take().map_or(Ok(()), Err)?;
            }
            renewed.await;
        }
    }

    /// Sets `max_clock_skew`.
    pub fn set_max_skew(&self, max_skew: Option<Duration>) {
        self.shared.state().clock.max_skew = max_skew;
    }

    /// With `max_clock_skew`: when every cluster's clock has passed `timestamp`.
    pub fn passed_at(&self, timestamp: Timestamp) -> Option<Instant> {
        let clock = &self.shared.state().clock;
        let (max_skew, now) = (clock.max_skew?, Instant::now());
        let Some(time) = clock.at(now) else { return Some(now + max_skew) };
        let left = Duration::from_micros(timestamp.counter() + 1) + max_skew;
        let left = left.saturating_sub(Duration::from_micros(time));
        Some(now + if left > AHEAD_MAX + max_skew { max_skew } else { left })
    }

    /// Whether `max_clock_skew` is set, and cannot be honored because the timestamps do not follow the clock.
    pub fn is_unordered(&self) -> bool {
        let State { clock, range, .. } = &*self.shared.state();
        let ahead = clock.at(Instant::now()).map(|time| range.used.saturating_sub(time));
        clock.max_skew.is_some()
            && ahead.is_none_or(|ahead| Duration::from_micros(ahead) > AHEAD_MAX)
    }

    /// The members whose wall clocks differ from the time that is stamped.
    pub fn wrong_clocks(&self) -> Vec<MemberName> {
        self.shared.state().clock.wrong.iter().cloned().collect()
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` after a failure, which a waiting caller gets.
    async fn raise(&self, client: &TimestampClient, counter: u64) -> Option<Timestamp> {
        let raised = client.raise(counter).await;
        let last = raised.as_ref().ok().copied();
        self.state().failure = raised.err();
        self.renewed.notify_waiters();
        last
    }
}

async fn renew(
    shared: Arc<Shared>,
    client: Arc<TimestampClient>,
    (me, own): (MemberName, Server),
    adopted: u64,
) {
    let begin = loop {
        if let Some(begin) = shared.raise(&client, adopted).await {
            break begin;
        }
    };
    shared.state().range.used = begin.counter();
    loop {
        let (servers, requested) = (client.clocks(), Instant::now());
        let end = {
            let State { clock, range, .. } = &mut *shared.state();
            clock.update((&me, own.wall_clock()), &servers, requested);
            range.next_end(clock.at(requested))
        };
        if shared.raise(&client, end).await.is_some() {
            shared.state().range.extend(end, requested);
            shared.renewed.notify_waiters();
            let early = shared.running_out.notified();
            let due = poll::next(RENEW_EVERY).min(requested + RENEW_EVERY);
            let _ = tokio::time::timeout_at(due, early).await;
        }
    }
}

/// The counters above `used`, up to `end`.
#[derive(Debug, Default)]
struct Range {
    used: u64,
    end: u64,
    /// `None` before the first reservation.
    expires: Option<Instant>,
}

impl Range {
    /// Up to `wanted` counters, from `time` on if the range allows.
    fn take(&mut self, wanted: u64, time: Option<u64>, now: Instant) -> std::ops::Range<u64> {
        if self.expires.is_none_or(|expires| now >= expires) {
            return 0..0;
        }
        let time = time.unwrap_or(0).min(self.end.saturating_sub(spare()));
        let before = self.used.max(time.saturating_sub(1));
        self.used = before.saturating_add(wanted).min(self.end);
        before + 1..self.used + 1
    }

    fn reaches(&self, time: Option<u64>) -> bool {
        time.is_none_or(|time| time <= self.used.max(self.end.saturating_sub(spare())))
    }

    fn is_running_out(&self) -> bool {
        self.expires.is_some() && self.end - self.used < spare() / 2
    }

    /// While the counter is ahead of the clock, the end barely moves, so the clock catches up.
    fn next_end(&self, time: Option<u64>) -> u64 {
        self.used.max(time.map_or(0, |time| time + AHEAD)) + spare()
    }

    fn extend(&mut self, end: u64, requested: Instant) {
        self.end = self.end.max(end);
        self.expires = Some(requested + LIFETIME);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(end: u64, requested: Instant) -> Range {
        let mut range = Range::default();
        range.extend(end, requested);
        range
    }

    #[test]
    fn counters_follow_the_clock_and_never_go_back() {
        let now = Instant::now();
        let mut range = range(1000, now);
        assert_eq!(range.take(2, None, now), 1..3);
        assert_eq!(range.take(3, Some(100), now), 100..103);
        assert_eq!(range.take(1, Some(100), now), 103..104);
        assert_eq!(range.take(1, Some(7), now), 104..105);
        assert_eq!(range.next_end(Some(200)), 200 + AHEAD + spare());
        assert_eq!(range.next_end(None), 104 + spare());
    }

    #[test]
    fn a_clock_past_the_end_leaves_spare_counters_and_never_exceeds_the_range() {
        let now = Instant::now();
        let mut range = range(1000, now);
        assert_eq!(range.take(1, Some(5000), now), 1000 - spare()..1001 - spare());
        assert!(!range.is_running_out());
        assert_eq!(range.take(u64::MAX, Some(5000), now), 1001 - spare()..1001);
        assert!(range.is_running_out() && range.take(1, Some(5000), now).is_empty());
    }

    #[test]
    fn a_range_expires() {
        let now = Instant::now();
        assert!(Range::default().take(1, Some(5), now).is_empty());
        let mut range = range(1000, now);
        assert_eq!(range.take(1, None, now + LIFETIME / 2), 1..2);
        assert!(range.take(1, None, now + LIFETIME).is_empty());
    }
}
