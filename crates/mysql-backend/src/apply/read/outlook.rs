//! Reads ahead of a chunked transaction that is being executed, to learn how much is left and whether it has an end.

use std::time::Instant;

use plimsoll_replication::report::LongTransaction;
use wal::{Body, LogReader, Lsn};

/// Records that are read for each executed chunk. Reading is far cheaper than executing.
const READ_PER_CHUNK: u64 = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Commit,
    /// The source failed before it had sent the last chunk.
    NewEpoch,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Outlook {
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
        let through = visible.min(self.read.plus(READ_PER_CHUNK));
        let mut cursor = log.cursor(self.read.next())?;
        while let Some(frame) = cursor.next_frame(through)? {
            let unread = self.read.next()..=through;
            for record in frame.records_without_chunks()? {
                let end = match record.body {
                    _ if !unread.contains(&record.lsn) => continue,
                    Body::ChunkEnd(_) | Body::Transaction(_) => End::Commit,
                    Body::EpochStart(_) => End::NewEpoch,
                    _ => continue,
                };
                return Ok(Outlook { read: record.lsn, end: Some(end), ..self });
            }
            self.read = frame.last().lsn.min(through);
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
