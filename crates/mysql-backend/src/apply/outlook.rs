//! Reads ahead of a chunked transaction that is being executed, to learn how much is left and whether it has an end.

use std::time::Instant;

use plimsoll_replication::report::LongTransaction;
use wal::{Body, LogReader, Lsn};

use crate::gtids::lookup::records;

/// Records that are read for each executed chunk. Reading is far cheaper than executing.
const READ_PER_CHUNK: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Commit,
    /// The source failed before it had sent the last chunk.
    NewEpoch,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Outlook {
    began: Instant,
    first: Lsn,
    /// The last record that has been read.
    read: Lsn,
    end: Option<End>,
}

impl Outlook {
    pub fn new(first: Lsn) -> Outlook {
        Outlook { began: Instant::now(), first, read: first, end: None }
    }

    /// Reads a few more of the records up to `visible`. Blocks.
    pub fn advance(mut self, log: &LogReader, visible: Lsn) -> Result<Outlook, wal::Error> {
        if self.end.is_some() || self.read >= visible {
            return Ok(self);
        }
        for record in records(log, self.read.next(), visible)?.take(READ_PER_CHUNK) {
            let record = record?;
            self.read = record.lsn;
            self.end = match record.body {
                Body::ChunkEnd(_) | Body::Transaction(_) => Some(End::Commit),
                Body::EpochStart(_) => Some(End::NewEpoch),
                _ => continue,
            };
            break;
        }
        Ok(self)
    }

    /// Whether the transaction will be rolled back.
    pub fn is_incomplete(&self) -> bool {
        self.end == Some(End::NewEpoch)
    }

    /// Assumes that the remaining chunks take as long as those up to `executed`.
    pub fn estimate(&self, executed: Lsn) -> LongTransaction {
        let (first, last) = (self.first, self.read.max(executed));
        let count = |through: Lsn| u128::from(through.get() - first.get() + 1);
        let total = self.began.elapsed().as_millis() * count(last) / count(executed);
        LongTransaction { first, last, total_ms: total.try_into().unwrap_or(u64::MAX) }
    }
}
