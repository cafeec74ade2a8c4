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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use plimsoll_replication::log::fixtures;
    use wal::{ClusterId, Epoch, FrameBuilder, Incarnation, Log, LogOptions, Timestamp};

    use super::*;

    #[test]
    fn a_transaction_is_incomplete_once_the_next_epoch_is_committed() {
        let folder = tempfile::tempdir().unwrap();
        let (cluster, incarnation) =
            (ClusterId::from_bytes([1; 16]), Incarnation::from_bytes([2; 16]));
        let mut log =
            Log::create(&folder.path().join("log"), cluster, incarnation, LogOptions::default())
                .unwrap();
        let end = |log: &Log| fixtures::End { point: log.tail(), chain: log.chain() };
        let lsn = |number| Lsn::new(number).unwrap();
        log.append(&fixtures::frame(1, &mut end(&log), 1)).unwrap();
        for number in 2..=41 {
            let mut frame = FrameBuilder::new();
            frame
                .push(Timestamp::new(100 + number, 0).unwrap(), &Body::Chunk(vec![1; 40].into()))
                .unwrap();
            log.append(&frame.seal(Epoch::FIRST, lsn(number), log.chain()).unwrap()).unwrap();
        }
        log.append(&fixtures::frame(2, &mut end(&log), 1)).unwrap();

        let mut outlook = Outlook::new(lsn(2));
        outlook.began -= Duration::from_secs(10);
        for read in [34, 41, 41] {
            outlook = outlook.advance(&log.reader(), lsn(41)).unwrap();
            assert_eq!(
                (outlook.estimate(lsn(11)).last, outlook.is_incomplete()),
                (lsn(read), false)
            );
        }
        assert!(outlook.estimate(lsn(11)).total_ms >= 40_000, "a quarter took 10 s");
        assert!(outlook.advance(&log.reader(), lsn(42)).unwrap().is_incomplete());
    }
}
