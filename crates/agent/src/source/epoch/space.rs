//! Makes the capture of a [`Spool`] wait before its disk is full.
//!
//! A full disk would hurt its other users, and the reader could not store the position that lets segments be deleted.

use std::collections::VecDeque;
use std::time::Duration;

use plimsoll_node::config::{AgentConfig, Spool};
use plimsoll_node::explain::{Code, Coded};
use tokio::time::Instant;
use wal::{Frame, Lsn};

use crate::source::SourceParts;
use crate::state::Topic;
use crate::storage::spool;

/// The free space is read again after so much time, or so many shipped bytes.
pub(super) const CHECK_EVERY: Duration = Duration::from_millis(20);
const CHECK_BYTES: u64 = 1 << 20;
/// A reader that is merely slower than capture causes shorter waits.
const ALARM_AFTER: Duration = Duration::from_secs(2);
/// For the coordinator's store and the other small files.
const SMALL_FILES: u64 = 4 << 20;

/// Why capture waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    Reader,
    /// The reader has everything before a transaction whose chunks have used up the space.
    Transaction,
    /// The reader has everything.
    Disk,
}

/// The input of a decision.
#[derive(Debug, Clone, Copy)]
struct Facts {
    /// Once all shipped frames are written.
    free: u64,
    leave_free: u64,
    /// The least with which the log can begin another segment.
    floor: u64,
    /// The reader's stored position.
    reader: Option<Lsn>,
    /// The last record with changes in this epoch.
    received: Option<Lsn>,
    before_chunks: Option<Lsn>,
}

impl Facts {
    /// Capture goes on in step with a reader that has everything. Retention keeps the last transaction, so waiting
    /// would free nothing.
    fn wait(self) -> Option<Wait> {
        if self.free >= self.leave_free {
            None
        } else if self.before_chunks.is_some() && self.reader >= self.before_chunks {
            Some(Wait::Transaction)
        } else if self.reader < self.received {
            Some(Wait::Reader)
        } else {
            (self.free < self.floor).then_some(Wait::Disk)
        }
    }
}

/// One epoch's use of the disk.
pub(super) struct Space {
    spool: Spool,
    /// The last record and the size of each frame that the log may not have written yet.
    unwritten: VecDeque<(Lsn, u64)>,
    /// The free bytes at the last check, and its time.
    checked: Option<(u64, Instant)>,
    unchecked_bytes: u64,
    waits_since: Option<Instant>,
}

impl Space {
    pub fn of(config: &AgentConfig) -> Option<Space> {
        let spool = config.spool.clone()?;
        Some(Space {
            spool,
            unwritten: VecDeque::new(),
            checked: None,
            unchecked_bytes: 0,
            waits_since: None,
        })
    }

    pub fn shipped(&mut self, frame: &Frame) {
        let bytes = frame.bytes().len() as u64;
        self.unwritten.push_back((frame.last().lsn, bytes));
        self.unchecked_bytes += bytes;
    }

    /// Whether capture may read on. Raises an alarm during a long wait.
    pub fn has_room(&mut self, parts: &SourceParts, before_chunks: Option<Lsn>) -> bool {
        let (free, leave_free) = (self.free(parts), self.spool.leave_free);
        if free >= leave_free && self.waits_since.is_none() {
            return true;
        }
        let floor = parts.config.segment_bytes + SMALL_FILES;
        let reader = spool::position(&parts.config, &parts.shared, parts.view.borrow().as_ref());
        let received = parts.shared.ack_state().received.map(|(_, lsn)| lsn);
        let wait = Facts { free, leave_free, floor, reader, received, before_chunks }.wait();
        if self.waits_since.is_some_and(|since| since.elapsed() >= ALARM_AFTER) {
            let alarm =
                wait.map(|wait| Coded::new(Code::DISK_FULL, self.text(&parts.config, wait)));
            parts.shared.alarm(Topic::OwnLog, alarm);
        }
        self.waits_since = wait.and(self.waits_since.or_else(|| Some(Instant::now())));
        wait.is_none()
    }

    /// Whether less is free than the spool leaves to others.
    pub fn is_short(&mut self, parts: &SourceParts) -> bool {
        self.free(parts) < self.spool.leave_free
    }

    fn free(&mut self, parts: &SourceParts) -> u64 {
        if let Some((free, at)) = self.checked
            && at.elapsed() < CHECK_EVERY
            && self.unchecked_bytes < CHECK_BYTES
        {
            return free;
        }
        let written = parts.log.reader().written().map(|last| last.lsn);
        self.unwritten.retain(|(last, _)| Some(*last) > written);
        let coming = self.unwritten.iter().map(|(_, bytes)| bytes).sum::<u64>();
        // Where the free space is unknown, only a failed write stops capture.
        let free = wal::free_bytes(&self.spool.directory).unwrap_or(u64::MAX);
        let free = free.saturating_sub(coming);
        (self.checked, self.unchecked_bytes) = (Some((free, Instant::now())), 0);
        free
    }

    fn text(&self, config: &AgentConfig, wait: Wait) -> String {
        let until = match wait {
            Wait::Transaction => return self.spool.does_not_fit(),
            Wait::Reader if config.log_reader.is_some() => {
                "PostgreSQL has caught up, or you free some space"
            }
            Wait::Reader => "the stored position has caught up, or you free some space",
            Wait::Disk => "you free some space",
        };
        format!(
            "the disk of {} is nearly full, so the binlog is not read until {until}. The source is not held up, \
             but must keep its binlog",
            self.spool.directory.display()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capture_waits_only_for_what_can_end_the_shortage() {
        for (free, reader, received, before_chunks, expected) in [
            (30, 0, 9, 0, None),
            (29, 0, 9, 0, Some(Wait::Reader)),
            (29, 8, 9, 0, Some(Wait::Reader)),
            (29, 9, 9, 0, None),
            (29, 0, 0, 0, None),
            (9, 9, 9, 0, Some(Wait::Disk)),
            (29, 4, 9, 5, Some(Wait::Reader)),
            (29, 5, 9, 5, Some(Wait::Transaction)),
        ] {
            let [reader, received, before_chunks] = [reader, received, before_chunks].map(Lsn::new);
            let facts = Facts { free, leave_free: 30, floor: 10, reader, received, before_chunks };
            assert_eq!(facts.wait(), expected, "{facts:?}");
        }
    }
}
