//! Passes the log's progress to the applier: at once, or in groups while commits come faster than anybody reads them.
//!
//! Each server transaction costs the replica two round trips and a flush, on the disk that also holds the log. Under
//! a steady stream of commits one transaction every few milliseconds does the same work for a fraction of that.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use wal::Lsn;

use super::pause::Hold;
use crate::state::Readers;

/// How long commits are collected, and so the most that grouping adds to replication lag.
const GROUP_FOR: Duration = Duration::from_millis(10);
/// With fewer records in that time, grouping saves too little to be worth the lag.
const GROUP_MIN: u64 = 3;
/// Once grouping has begun, it ends only after this time at less than half that rate. Applying commits one by one
/// takes CPU and flushes from a source on the same hardware, and can keep its rate just below the threshold.
const STAY_FOR: Duration = Duration::from_millis(100);
const STAY_MIN: u64 = 15;

/// How far an applier may read the log.
pub(crate) struct LogProgress {
    /// The last committed record.
    pub visible: watch::Receiver<Option<Lsn>>,
    /// The last written record, which may still be replaced.
    pub written: watch::Receiver<Option<Lsn>>,
}

pub(crate) struct Relay {
    log: LogProgress,
    epoch_start: watch::Receiver<Option<Lsn>>,
    visible: watch::Sender<Option<Lsn>>,
    written: watch::Sender<Option<Lsn>>,
    hold: Hold,
    readers: Readers,
}

impl Relay {
    /// The relay of `log`, and the end that the applier reads.
    pub fn new(log: LogProgress, hold: Hold, readers: Readers) -> (Relay, LogProgress) {
        let ((visible, sees_visible), (written, sees_written)) =
            (watch::channel(None), watch::channel(None));
        let relay =
            Relay { log, epoch_start: watch::channel(None).1, visible, written, hold, readers };
        (relay, LogProgress { visible: sees_visible, written: sees_written })
    }

    /// Also passes on the committed EpochStart of this member's promotion, which its log learns of only later.
    pub fn with_epoch_start(self, epoch_start: watch::Receiver<Option<Lsn>>) -> Relay {
        Relay { epoch_start, ..self }
    }

    /// Runs until the log closes. `commits_wait`: the source's COMMITs wait for this applier.
    pub async fn run(mut self, commits_wait: impl Fn() -> bool) {
        let mut held = self.hold.changes();
        let mut rate = Rate::new(Instant::now());
        loop {
            // Never more than is visible (I4), and no further than a verification allows.
            let committed =
                (*self.log.visible.borrow_and_update()).max(*self.epoch_start.borrow_and_update());
            let allowed = self.hold.allow(*self.visible.borrow(), committed);
            set(&self.visible, allowed);
            let busy = rate.is_busy(committed.map_or(0, Lsn::get), Instant::now());
            if busy && !self.readers.expected() && !commits_wait() {
                tokio::select! {
                    () = sleep(GROUP_FOR) => {}
                    () = self.readers.present() => {}
                    Ok(()) = self.epoch_start.changed() => {}
                    () = held.changed() => {}
                }
                continue;
            }
            // A held applier must not lock rows by executing them early.
            let written = *self.log.written.borrow_and_update();
            set(&self.written, self.hold.released().or(written));
            tokio::select! {
                changed = self.log.visible.changed() => if changed.is_err() { return },
                Ok(()) = self.log.written.changed() => {}
                Ok(()) = self.epoch_start.changed() => {}
                () = held.changed() => {}
            }
        }
    }
}

fn set(channel: &watch::Sender<Option<Lsn>>, lsn: Option<Lsn>) {
    channel.send_if_modified(|known| std::mem::replace(known, lsn) != lsn);
}

/// Counts records over periods of at least [`GROUP_FOR`].
struct Rate {
    since: Instant,
    from: u64,
    busy: bool,
}

impl Rate {
    fn new(now: Instant) -> Rate {
        Rate { since: now, from: 0, busy: false }
    }

    /// Whether the last complete period had enough records to begin grouping, or to go on with it.
    fn is_busy(&mut self, lsn: u64, now: Instant) -> bool {
        let period = now.duration_since(self.since);
        let (least, per) = if self.busy { (STAY_MIN, STAY_FOR) } else { (GROUP_MIN, GROUP_FOR) };
        if period >= per {
            let records = u128::from(lsn.saturating_sub(self.from));
            let busy = records * per.as_micros() >= u128::from(least) * period.as_micros();
            *self = Rate { since: now, from: lsn, busy };
        }
        self.busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Commits a record every `gap_ms` for a second. Returns how many were not passed on at once.
    async fn delayed(gap_ms: u64, readers: &Readers, commits_wait: bool) -> u64 {
        let (log, visible) = watch::channel(None);
        let seen = LogProgress { written: visible.clone(), visible };
        let (relay, applier) = Relay::new(seen, Hold::default(), readers.clone());
        tokio::spawn(relay.run(move || commits_wait));
        let mut delayed = 0;
        for number in 1..=1000 / gap_ms {
            sleep(Duration::from_millis(gap_ms)).await;
            log.send_replace(Lsn::new(number));
            tokio::task::yield_now().await;
            let passed = applier.visible.borrow().map_or(0, Lsn::get);
            assert!(passed <= number && (number - passed) * gap_ms <= 10, "{passed} of {number}");
            delayed += u64::from(passed < number);
        }
        let _reader = readers.enter();
        tokio::task::yield_now().await;
        assert_eq!(*applier.visible.borrow(), *log.borrow(), "a reader ends the wait");
        delayed
    }

    #[test]
    fn grouping_outlasts_a_dip_in_the_rate_and_ends_with_the_load() {
        let (mut now, mut lsn) = (Instant::now(), 0);
        let mut rate = Rate::new(now);
        // Whether it groups after each of so many periods with so many records.
        let mut load = |periods: usize, records: u64| -> Vec<bool> {
            let period = |_| {
                (now, lsn) = (now + GROUP_FOR, lsn + records);
                rate.is_busy(lsn, now)
            };
            (0..periods).map(period).collect()
        };
        assert_eq!(load(30, 2), [false; 30]);
        assert_eq!(load(1, 3), [true]);
        assert_eq!(load(30, 2), [true; 30]);
        assert_eq!(load(30, 1)[9..], [false; 21]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_fast_stream_that_nobody_waits_for_is_grouped() {
        assert!(delayed(1, &Readers::default(), false).await > 800);
        assert_eq!(delayed(5, &Readers::default(), false).await, 0);
        assert_eq!(delayed(1, &Readers::default(), true).await, 0);
        let readers = Readers::default();
        let _router = readers.enter();
        assert_eq!(delayed(1, &readers, false).await, 0);
    }
}
