//! Keeps the newest frames in memory, so that current members are served without a disk read.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;
use wal::{Frame, LogPoint, Lsn};

use crate::log::history;

/// Recent frames of one epoch, shared by the senders.
#[derive(Debug)]
pub struct Window {
    /// The last record of each epoch in the adopted log.
    adopted: Vec<LogPoint>,
    /// Bytes of frames kept in memory. A member that lags further is served from disk.
    limit: usize,
    ring: Mutex<Ring>,
    end: watch::Sender<Option<LogPoint>>,
    has_readers: AtomicBool,
}

#[derive(Debug, Default)]
struct Ring {
    frames: VecDeque<Frame>,
    bytes: usize,
}

impl Window {
    /// An empty window after the adopted log, of which `adopted` is the history.
    pub fn new(adopted: Vec<LogPoint>, limit: usize) -> Window {
        let end = watch::Sender::new(adopted.last().copied());
        Window { adopted, limit, ring: Mutex::default(), end, has_readers: AtomicBool::new(true) }
    }

    /// Whether clients may wait to read the next frames at a replica. If not, their commit point is sent less often.
    pub fn expect_readers(&self, expected: bool) {
        self.has_readers.store(expected, Ordering::Relaxed);
    }

    pub(super) fn has_readers(&self) -> bool {
        self.has_readers.load(Ordering::Relaxed)
    }

    fn ring(&self) -> MutexGuard<'_, Ring> {
        // No code that can panic runs under the lock.
        self.ring.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the next frame and wakes the senders.
    pub fn push(&self, frame: Frame) {
        let end = frame.last();
        let mut ring = self.ring();
        ring.bytes += frame.bytes().len();
        ring.frames.push_back(frame);
        drop(ring);
        self.end.send_replace(Some(end));
    }

    /// Drops frames beyond the size limit, but none after `kept`, up to which they can be read from a log.
    /// `false` if the window is still too large.
    pub fn shrink(&self, kept: Option<Lsn>) -> bool {
        let mut ring = self.ring();
        while ring.bytes > self.limit {
            match ring.frames.front() {
                Some(frame) if Some(frame.last().lsn) <= kept => {
                    ring.bytes -= frame.bytes().len();
                    ring.frames.pop_front();
                }
                _ => return ring.frames.len() <= 1,
            }
        }
        true
    }

    /// Everything after the record `tail`; `None` if what follows it has been dropped.
    pub fn after(&self, tail: Option<Lsn>) -> Option<Vec<Frame>> {
        let first = Lsn::after(tail);
        if self.end.borrow().is_none_or(|end| end.lsn < first) {
            return Some(Vec::new());
        }
        let ring = self.ring();
        let index = ring.frames.partition_point(|frame| frame.header().first_lsn < first);
        let found = ring.frames.get(index).is_some_and(|frame| frame.header().first_lsn == first);
        found.then(|| ring.frames.range(index..).cloned().collect())
    }

    /// The frame that starts at `first`, if it is still here.
    pub fn frame(&self, first: Lsn) -> Option<Frame> {
        let ring = self.ring();
        let index = ring.frames.partition_point(|frame| frame.header().first_lsn < first);
        ring.frames.get(index).filter(|frame| frame.header().first_lsn == first).cloned()
    }

    /// Watches the last record of the epoch.
    pub fn end(&self) -> watch::Receiver<Option<LogPoint>> {
        self.end.subscribe()
    }

    /// The last record of each epoch in the shipper's log, for comparison with members' logs. The local log may lack
    /// some of these records.
    pub fn history(&self) -> Vec<LogPoint> {
        let mut history = self.adopted.clone();
        if let Some(end) = *self.end.borrow() {
            history.retain(|point| point.epoch < end.epoch);
            history.push(end);
        }
        history
    }

    /// The record `lsn` of this epoch's log.
    pub fn point(&self, lsn: Lsn) -> Option<LogPoint> {
        let adopted = history::epoch_of(&self.adopted, lsn);
        let end = *self.end.borrow();
        let epoch = adopted.or_else(|| end.filter(|end| lsn <= end.lsn).map(|end| end.epoch))?;
        Some(LogPoint { epoch, lsn })
    }
}
