//! Decides when a promotion ends the sessions whose locks hold it up. Pure.

use std::time::{Duration, Instant};

use super::locks::{Lock, Suspects};

/// For a metadata lock, which any idle reader can hold. A replica without one would have been chosen first.
const READERS_WAIT: Duration = Duration::from_secs(3);
/// For every other lock, such as a backup's. The coordinator gives a blocked successor up before that, and tries the
/// other replicas.
const LAST_RESORT: Duration = Duration::from_secs(25);
/// For any lock, when there is no other replica to try.
const ONLY_CHOICE: Duration = Duration::from_secs(2);
/// A wait that was last seen so long ago belongs to an earlier failover.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(120);

/// How long locks have kept this member from being promoted. It outlives an attempt that is given up.
#[derive(Debug, Default)]
pub(crate) struct LockWait {
    /// When a lock was first and last seen.
    seen: Option<(Instant, Instant)>,
    /// The shortest wait before all clients are ended.
    pause: Duration,
}

impl LockWait {
    /// The promotion has made progress.
    pub fn clear(&mut self) {
        *self = LockWait::default();
    }

    /// The promotion waits for `lock`. Returns `None` if its holders are to be left alone for now.
    pub fn note(&mut self, lock: &Lock, is_only_choice: bool, now: Instant) -> Option<Suspects> {
        let earlier = self.seen.filter(|(_, last)| now - *last < FORGOTTEN_AFTER);
        let since = earlier.map_or(now, |(since, _)| since);
        self.seen = Some((since, now));
        let limit = match (is_only_choice, lock.is_metadata_lock()) {
            (false, _) => LAST_RESORT,
            // Ending its readers may be enough.
            (true, true) => READERS_WAIT + ONLY_CHOICE,
            (true, false) => ONLY_CHOICE,
        };
        match now - since {
            waited if waited >= limit.max(self.pause) => {
                // If the holder is no client, an operator needs a session that lasts.
                (self.seen, self.pause) = (None, LAST_RESORT);
                Some(Suspects::All)
            }
            waited if waited >= READERS_WAIT && lock.is_metadata_lock() => {
                Some(Suspects::Transactions)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decisions<const N: usize>(lock: &Lock, seconds: [u64; N]) -> [Option<Suspects>; N] {
        let (mut wait, start) = (LockWait::default(), Instant::now());
        seconds.map(|second| wait.note(lock, false, start + Duration::from_secs(second)))
    }

    #[test]
    fn readers_are_ended_soon_and_other_holders_only_as_a_last_resort() {
        let metadata = Lock::Applier("waiting for table metadata lock".to_owned());
        let (some, all) = (Some(Suspects::Transactions), Some(Suspects::All));
        assert_eq!(decisions(&metadata, [0, 2, 3, 25]), [None, None, some, all]);
        assert_eq!(decisions(&Lock::Row, [0, 3, 15, 31, 32]), [None, None, None, all, None]);
    }

    #[test]
    fn the_only_choice_does_not_wait_for_other_replicas_to_be_tried() {
        let (mut wait, start, all) = (LockWait::default(), Instant::now(), Some(Suspects::All));
        let decided = [0, 2, 3, 10, 28]
            .map(|second| wait.note(&Lock::Backup, true, start + Duration::from_secs(second)));
        assert_eq!(decided, [None, all, None, None, all]);
    }

    #[test]
    fn a_later_failover_waits_again() {
        assert_eq!(decisions(&Lock::Row, [0, 15, 600, 610]), [None; 4]);
    }
}
