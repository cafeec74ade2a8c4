//! Limits a router's requests for a visibility check at the source to committed timestamps. Pure.
//!
//! The timestamp may come from a client's token, and a forged one is never reached. The source has a
//! single goal for all routers, which only grows: that timestamp would block every later check.

use std::time::Duration;

use tokio::time::Instant;
use wal::Timestamp;

/// How long commits trigger checks for a timestamp that they have not reached. A router whose read
/// still waits asks again.
const KEPT: Duration = Duration::from_secs(10);

/// The highest requested timestamp that is not committed yet, and when it expires.
#[derive(Debug, Default)]
pub(super) struct VisibilityRequests(Option<(Timestamp, Instant)>);

impl VisibilityRequests {
    /// Takes a request. Returns the timestamp to check now.
    pub(super) fn request(
        &mut self,
        requested: Timestamp,
        committed: Option<Timestamp>,
        now: Instant,
    ) -> Option<Timestamp> {
        if Some(requested) > committed {
            let highest = self.pending(now).map_or(requested, |pending| pending.max(requested));
            self.0 = Some((highest, now + KEPT));
        }
        committed.min(Some(requested))
    }

    /// The commit point has advanced. Returns the timestamp to check now.
    pub(super) fn advanced(
        &mut self,
        committed: Option<Timestamp>,
        now: Instant,
    ) -> Option<Timestamp> {
        let pending = self.pending(now);
        if pending <= committed {
            self.0 = None;
        }
        committed.min(pending)
    }

    fn pending(&self, now: Instant) -> Option<Timestamp> {
        self.0.filter(|(_, expires)| now < *expires).map(|(timestamp, _)| timestamp)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(counter: u64) -> Option<Timestamp> {
        Timestamp::new(counter, 0)
    }

    #[test]
    fn a_request_is_checked_once_it_is_committed() {
        let (mut requests, now) = (VisibilityRequests::default(), Instant::now());
        assert_eq!(requests.request(at(3).unwrap(), at(5), now), at(3));
        assert_eq!(requests.advanced(at(6), now), None);
        assert_eq!(requests.request(at(8).unwrap(), at(6), now), at(6));
        assert_eq!(requests.advanced(at(9), now), at(8));
        assert_eq!(requests.advanced(at(10), now), None);
    }

    #[test]
    fn a_timestamp_from_the_future_hides_no_other_request_and_expires() {
        let (mut requests, now) = (VisibilityRequests::default(), Instant::now());
        assert_eq!(requests.request(at(1 << 50).unwrap(), None, now), None);
        assert_eq!(requests.request(at(8).unwrap(), at(6), now), at(6));
        assert_eq!(requests.advanced(at(8), now), at(8));
        assert_eq!(requests.advanced(at(9), now + KEPT), None);
    }
}
