//! When a member is sent a new commit point. Pure.
//!
//! Every frame carries the commit point. While frames follow each other closely, it waits for the next one, which saves
//! a message and a wake-up per commit and member.

use std::time::Duration;

use plimsoll_node::cluster::AckWhen;
use tokio::time::Instant;

/// The longest wait, which is also the longest gap between frames that counts as close.
pub fn limit(ack: AckWhen, has_readers: bool) -> Duration {
    match (ack, has_readers) {
        // COMMITs wait for the appliers.
        (AckWhen::Applied, _) => Duration::ZERO,
        (AckWhen::Flushed, true) => Duration::from_millis(1),
        (AckWhen::Flushed, false) => Duration::from_millis(5),
    }
}

/// The delay state of one member.
#[derive(Default)]
pub struct CommitDelay {
    /// When the last two frames were sent.
    frames: [Option<Instant>; 2],
    /// When the unsent commit point began to wait.
    since: Option<Instant>,
}

impl CommitDelay {
    /// A message has gone out, with the commit point.
    pub fn sent(&mut self, has_frames: bool, now: Instant) {
        self.since = None;
        if has_frames {
            self.frames = [self.frames[1], Some(now)];
        }
    }

    /// Until when an unsent commit point waits; `None` to send it now.
    pub fn until(&mut self, limit: Duration, now: Instant) -> Option<Instant> {
        let [Some(earlier), Some(last)] = self.frames else { return None };
        let since = *self.since.get_or_insert(now);
        let is_close = last < earlier + limit && since < last + limit;
        Some(since + limit).filter(|&until| is_close && now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_point_waits_only_between_close_frames_and_for_a_bounded_time() {
        let start = Instant::now();
        let at = |micros| start + Duration::from_micros(micros);
        for (ack, has_readers, gap, committed, until) in [
            (AckWhen::Flushed, false, 3_000, 5_000, Some(10_000)),
            (AckWhen::Flushed, false, 6_000, 6_500, None),
            (AckWhen::Flushed, false, 3_000, 9_000, None),
            (AckWhen::Flushed, true, 3_000, 3_500, None),
            (AckWhen::Flushed, true, 500, 800, Some(1_800)),
            (AckWhen::Applied, false, 500, 800, None),
        ] {
            let (mut delay, limit) = (CommitDelay::default(), limit(ack, has_readers));
            delay.sent(true, start);
            delay.sent(true, at(gap));
            assert_eq!(delay.until(limit, at(committed)), until.map(at), "{gap}, {committed}");
            assert_eq!(delay.until(limit, at(committed + 100)), until.map(at));
            assert_eq!(delay.until(limit, at(committed) + limit), None);
        }
    }
}
