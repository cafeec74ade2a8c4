//! The commit wait: with `max_clock_skew`, a record stays invisible until every cluster's clock has passed its
//! timestamp (I27). The wait runs while the quorum flushes.

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep_until};
use wal::Lsn;

#[derive(Default)]
pub(super) struct CommitWait {
    /// Each frame's last record, and the end of its wait.
    frames: VecDeque<(Lsn, Option<Instant>)>,
    passed: Option<Lsn>,
    /// Tokio's timers round up to a millisecond, which is as long as a commit.
    timer: Option<AsyncFd<OwnedFd>>,
}

impl CommitWait {
    pub fn shipped(&mut self, last: Lsn, until: Option<Instant>) {
        self.frames.push_back((last, until));
    }

    /// The last record whose wait is over.
    pub fn passed(&mut self) -> Option<Lsn> {
        let is_over = |until: Option<Instant>| until.is_none_or(|until| until <= Instant::now());
        while let Some((last, _)) = self.frames.pop_front_if(|(_, until)| is_over(*until)) {
            self.passed = Some(last);
        }
        self.passed
    }

    /// Returns when [`CommitWait::passed`] can advance towards `commit`. Cancel-safe.
    pub async fn next(&mut self, commit: Option<Lsn>) {
        let Some(&(_, Some(until))) = self.frames.front().filter(|_| self.passed < commit) else {
            return std::future::pending().await;
        };
        if self.sleep(until.saturating_duration_since(Instant::now())).await.is_err() {
            sleep_until(until).await;
        }
    }

    #[expect(deprecated, reason = "its successor is unsafe, for descriptors that are not owned")]
    async fn sleep(&mut self, time: Duration) -> io::Result<()> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = match &mut self.timer {
            Some(timer) => timer,
            none => none.insert(AsyncFd::new(timerfd_create(TimerfdClockId::Monotonic, flags)?)?),
        };
        // Zero would stop the timer.
        let time = time.max(Duration::from_nanos(1));
        let it_value = Timespec::try_from(time).map_err(io::Error::other)?;
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(timer.get_ref(), TimerfdTimerFlags::empty(), &once)?;
        let expired = |timer: &OwnedFd| Ok(rustix::io::read(timer, &mut [0; 8])?);
        timer.async_io(tokio::io::Interest::READABLE, expired).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_frame_overtakes_one_that_waits() {
        let (mut wait, lsn) = (CommitWait::default(), |number| Lsn::new(number).unwrap());
        let (soon, late) = (Duration::from_millis(2), Duration::from_secs(3600));
        let until = Instant::now() + soon;
        wait.shipped(lsn(2), Some(until));
        wait.shipped(lsn(3), None);
        wait.shipped(lsn(5), Some(until + late));
        wait.shipped(lsn(6), None);
        wait.next(Some(lsn(6))).await;
        assert!(Instant::now() >= until);
        assert_eq!(wait.passed(), Some(lsn(3)));
    }
}
