//! A shipper's timestamps. They come from a range that is renewed in the background, so that a commit makes no
//! round trip to the timestamp servers.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::ErrorClass;
use tokio::task::JoinSet;
use tokio::time::Instant;
use wal::Timestamp;

use super::{Error, RUN_COUNT_MAX, RunOfTimestamps, TimestampClient};

/// A source that is cut off from the timestamp servers stops after this, even if it keeps a commit quorum.
const LIFETIME: Duration = Duration::from_secs(2);
/// The first use after this renews a range. An idle source's heartbeats, one a second, do that within [`LIFETIME`].
const RENEW_AFTER: Duration = Duration::from_millis(500);

/// The size of an idle source's ranges.
fn smallest_range() -> u32 {
    if super::uses_small_ranges() { 4 } else { 1024 }
}

/// For one epoch, and created after its adoption: only then is every range above the adopted log (I1).
#[derive(Debug)]
pub struct Reservation {
    client: Arc<TimestampClient>,
    range: Range,
    /// At most one, which begins after the last has returned. So ranges ascend (I10).
    renewal: JoinSet<Result<Range, Error>>,
}

impl Reservation {
    /// Reserves nothing yet.
    pub fn new(client: Arc<TimestampClient>) -> Reservation {
        let range = Range { run: None, used: 0, requested: Instant::now() };
        Reservation { client, range, renewal: JoinSet::new() }
    }

    /// `count` ascending timestamps, above all that this has returned. Waits only if the range is used up or has expired.
    ///
    /// # Errors
    /// As [`TimestampClient::take`].
    pub async fn take(&mut self, count: usize) -> Result<Vec<Timestamp>, Error> {
        const ENDS: &str = "a renewal does not panic, and is aborted only with its reservation";
        match self.renewal.try_join_next().map(|ended| ended.expect(ENDS)) {
            Some(Ok(range)) => self.range = range,
            Some(Err(error)) if error.class() == ErrorClass::Fatal => return Err(error),
            // Nothing waited for it, and the servers may be back.
            Some(Err(_)) | None => {}
        }
        let mut taken = Vec::with_capacity(count);
        loop {
            let now = Instant::now();
            taken.extend(self.range.take(count - taken.len(), now));
            if self.renewal.is_empty() && self.range.needs_renewal(now) {
                let (client, size) = (self.client.clone(), self.range.next_size());
                self.renewal.spawn(async move {
                    Ok(Range { run: Some(client.take(size).await?), used: 0, requested: now })
                });
            }
            if taken.len() == count {
                return Ok(taken);
            }
            if let Some(ended) = self.renewal.join_next().await {
                self.range = ended.expect(ENDS)?;
            }
        }
    }
}

#[derive(Debug)]
struct Range {
    /// `None` before the first reservation.
    run: Option<RunOfTimestamps>,
    used: u32,
    requested: Instant,
}

impl Range {
    fn size(&self) -> u32 {
        self.run.map_or(0, RunOfTimestamps::count)
    }

    /// Up to `wanted` timestamps.
    fn take(&mut self, wanted: usize, now: Instant) -> impl Iterator<Item = Timestamp> + use<> {
        let left = if now < self.requested + LIFETIME { self.size() - self.used } else { 0 };
        let (run, first) = (self.run, self.used);
        self.used += u32::try_from(wanted).map_or(left, |wanted| wanted.min(left));
        (first..self.used).filter_map(move |index| Some(run?.at(index)))
    }

    fn needs_renewal(&self, now: Instant) -> bool {
        2 * self.used >= self.size() || now >= self.requested + RENEW_AFTER
    }

    /// Ranges double while their first half lasts less than [`RENEW_AFTER`].
    fn next_size(&self) -> u32 {
        (4 * self.used).clamp(smallest_range(), RUN_COUNT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(size: u32, requested: Instant) -> Range {
        let run = RunOfTimestamps::ending_at(Timestamp::new(u64::from(size), 1).unwrap(), size);
        Range { run, used: 0, requested }
    }

    fn take(range: &mut Range, wanted: usize, now: Instant) -> Vec<u64> {
        range.take(wanted, now).map(Timestamp::counter).collect()
    }

    #[test]
    fn a_range_is_renewed_when_half_is_used_and_is_never_exceeded() {
        let now = Instant::now();
        let mut range = range(8, now);
        assert_eq!(take(&mut range, 3, now), [1, 2, 3]);
        assert!(!range.needs_renewal(now));
        assert_eq!(take(&mut range, 1, now), [4]);
        assert_eq!((range.needs_renewal(now), range.next_size()), (true, 16));
        assert_eq!(take(&mut range, usize::MAX, now), [5, 6, 7, 8]);
        assert!(take(&mut range, 1, now).is_empty());
    }

    #[test]
    fn a_range_is_renewed_before_it_expires() {
        let now = Instant::now();
        let mut range = range(100, now);
        assert!(range.needs_renewal(now + RENEW_AFTER));
        assert_eq!(take(&mut range, 1, now + RENEW_AFTER), [1]);
        assert!(take(&mut range, 1, now + LIFETIME).is_empty());
        assert_eq!(range.next_size(), smallest_range());
    }

    #[test]
    fn a_range_is_no_larger_than_the_servers_allow() {
        let now = Instant::now();
        let mut range = range(RUN_COUNT_MAX, now);
        assert_eq!(range.take(usize::MAX, now).count(), RUN_COUNT_MAX as usize);
        assert_eq!(range.next_size(), RUN_COUNT_MAX);
    }
}
