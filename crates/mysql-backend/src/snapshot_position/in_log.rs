//! Which record of the log a snapshot at the source shows.

use plimsoll_mysql::binlog::MysqlGtidSet;
use plimsoll_node::Error;
use wal::{BinlogPosition, Body, Cursor, Frame, LogReader, Lsn, Record};

use crate::verify::unexpected;

/// How many of the log's last records are searched first. The window grows until it contains the position.
const FIRST_WINDOW: u64 = 512;

/// The bound on the transactions that a snapshot shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UpTo {
    /// Transactions that end at or before this position in the current source's binlog.
    Position(BinlogPosition),
    /// Transactions up to this record.
    Lsn(Lsn),
}

/// A snapshot's position in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotPosition {
    /// The last transaction (or start of the epoch) that is shown.
    pub lsn: Lsn,
    /// Where that transaction ends in the source's binlog.
    pub end: BinlogPosition,
    /// The first transaction that is not shown; `None` where the log has none yet.
    pub next: Option<Lsn>,
}

/// Reads the log on a thread that may block.
pub async fn read_log<T: Send + 'static, E: From<Error> + Send + 'static>(
    log: &LogReader,
    read: impl FnOnce(&LogReader) -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    let log = log.clone();
    let done = tokio::task::spawn_blocking(move || read(&log)).await;
    done.map_err(|_| unexpected("reading the log"))?
}

/// Finds the position among the current epoch's records. Returns `None` if the epoch has no record at or before
/// `up_to`, or if `up_to` lies inside a transaction.
pub fn find(reader: &LogReader, up_to: &UpTo) -> Result<Option<SnapshotPosition>, Error> {
    search(reader, up_to, None)
}

/// As [`find`], for a snapshot that shows exactly `executed`, none of it after the record `through`.
pub fn find_gtids(
    reader: &LogReader,
    executed: &MysqlGtidSet,
    through: Lsn,
) -> Result<Option<SnapshotPosition>, Error> {
    search(reader, &UpTo::Lsn(through), Some(executed))
}

fn search(
    reader: &LogReader,
    up_to: &UpTo,
    executed: Option<&MysqlGtidSet>,
) -> Result<Option<SnapshotPosition>, Error> {
    let (Some(first), Some(last)) = (reader.first_lsn(), reader.written()) else {
        return Ok(None);
    };
    if matches!(up_to, UpTo::Lsn(lsn) if *lsn > last.lsn) {
        // The log lags, so the snapshot may show records that it lacks.
        return Ok(None);
    }
    let mut window = FIRST_WINDOW;
    loop {
        let from = Lsn::new(last.lsn.get().saturating_sub(window)).unwrap_or(first).max(first);
        let mut search = Search { executed, ..Search::new(up_to) };
        let mut cursor: Cursor = reader.cursor(from)?;
        while search.going
            && let Some(frame) = cursor.next_frame(last.lsn)?
        {
            search.frame(&frame, last.epoch)?;
        }
        if search.found.is_some() || search.torn || from == first {
            return Ok(search.done());
        }
        window = window.saturating_mul(4);
    }
}

/// Whether a server that has applied up to `applied` already has the data as of `at`. Only records without data, and
/// chunks of a transaction that ends after `at`, may lie between.
pub fn same_data(reader: &LogReader, applied: Lsn, at: Lsn) -> Result<bool, Error> {
    let mut cursor = reader.cursor(applied.next())?;
    while let Some(frame) = cursor.next_frame(at)? {
        let whole = |record: &Record| {
            let ends = matches!(record.body, Body::Transaction(_) | Body::ChunkEnd(_));
            ends && record.lsn > applied && record.lsn <= at
        };
        if frame.records()?.iter().any(whole) {
            return Ok(false);
        }
    }
    Ok(true)
}

struct Search<'a> {
    up_to: &'a UpTo,
    /// Transactions outside this set are not shown either.
    executed: Option<&'a MysqlGtidSet>,
    found: Option<SnapshotPosition>,
    next: Option<Lsn>,
    torn: bool,
    going: bool,
}

impl Search<'_> {
    fn new(up_to: &UpTo) -> Search<'_> {
        Search { up_to, executed: None, found: None, next: None, torn: false, going: true }
    }

    fn frame(&mut self, frame: &Frame, epoch: wal::Epoch) -> Result<(), Error> {
        // Positions of an earlier epoch may be another server's.
        if frame.header().epoch != epoch {
            return Ok(());
        }
        for record in frame.records()? {
            self.record(&record);
        }
        Ok(())
    }

    fn record(&mut self, record: &Record) {
        let (start, end, gtid) = match &record.body {
            Body::Transaction(transaction) | Body::ChunkEnd(transaction) => {
                (&transaction.start, &transaction.end, &transaction.gtid)
            }
            Body::EpochStart(start) => (&start.position, &start.position, &start.last_gtid),
            _ => return,
        };
        if !self.going {
            return;
        }
        let shown = match self.up_to {
            UpTo::Lsn(lsn) => record.lsn <= *lsn,
            UpTo::Position(position) => end <= position,
        };
        if shown && self.executed.zip(gtid.as_ref()).is_none_or(|(set, gtid)| set.contains(gtid)) {
            self.found = Some(SnapshotPosition { lsn: record.lsn, end: end.clone(), next: None });
            return;
        }
        self.next = Some(record.lsn);
        self.torn = matches!(self.up_to, UpTo::Position(position) if start < position);
        self.going = false;
    }

    fn done(self) -> Option<SnapshotPosition> {
        let found = self.found.filter(|_| !self.torn)?;
        Some(SnapshotPosition { next: self.next, ..found })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wal::{EpochStart, Timestamp, Transaction, TransactionClass};

    fn at(offset: u64) -> BinlogPosition {
        BinlogPosition::new("bin.000002", offset)
    }

    fn record(lsn: u64, body: Body) -> Record {
        let lsn = Lsn::new(lsn).unwrap();
        Record { lsn, timestamp: Timestamp::new(lsn.get(), 0).unwrap(), body }
    }

    fn transaction(lsn: u64, start: u64, end: u64) -> Record {
        record(
            lsn,
            Body::Transaction(Transaction {
                class: TransactionClass::Rows,
                start: at(start),
                end: at(end),
                gtid: None,
                commit_micros: 0,
                end_crc: 0,
                events: Vec::new().into(),
            }),
        )
    }

    fn log() -> Vec<Record> {
        let start = EpochStart {
            member: "s1".into(),
            server_uuid: "u".into(),
            server_version: "v".into(),
            position: at(100),
            last_gtid: None,
            end_crc: None,
            format_description: Vec::new().into(),
        };
        let closed = Timestamp::new(1, 0).unwrap();
        vec![
            record(5, Body::EpochStart(start)),
            transaction(6, 100, 200),
            record(7, Body::Heartbeat { closed }),
            transaction(8, 200, 300),
        ]
    }

    fn found(up_to: UpTo) -> Option<(u64, Option<u64>)> {
        let mut search = Search::new(&up_to);
        log().iter().for_each(|record| search.record(record));
        search.done().map(|found| (found.lsn.get(), found.next.map(Lsn::get)))
    }

    #[test]
    fn a_position_is_the_last_transaction_shown_and_the_first_that_is_not() {
        let lsn = |number| UpTo::Lsn(Lsn::new(number).unwrap());
        let table = [
            (UpTo::Position(at(100)), Some((5, Some(6)))),
            (UpTo::Position(at(200)), Some((6, Some(8)))),
            (UpTo::Position(at(300)), Some((8, None))),
            // A new file without a transaction yet.
            (UpTo::Position(BinlogPosition::new("bin.000003", 400)), Some((8, None))),
            // Inside a transaction, and before the epoch.
            (UpTo::Position(at(250)), None),
            (UpTo::Position(at(50)), None),
            (lsn(7), Some((6, Some(8)))),
            (lsn(9), Some((8, None))),
            (lsn(4), None),
        ];
        for (up_to, expected) in table {
            assert_eq!(found(up_to.clone()), expected, "{up_to:?}");
        }
    }

    /// The records of a new epoch hide those of the previous one. A log that does not reach the requested LSN gives
    /// no position.
    #[test]
    fn a_log_that_has_gone_on_or_lags_has_no_position() {
        use plimsoll_replication::log::fixtures::{End, frame};
        let folder = tempfile::tempdir().unwrap();
        let (cluster, incarnation) =
            (wal::ClusterId::from_bytes([1; 16]), wal::Incarnation::from_bytes([2; 16]));
        let folder = folder.path().join("log");
        let options = wal::LogOptions::default();
        let mut log = wal::Log::create(&folder, cluster, incarnation, options).unwrap();
        let mut end = End { point: None, chain: log.chain() };
        log.append(&frame(1, &mut end, 5)).unwrap();
        let at = |lsn| UpTo::Lsn(Lsn::new(lsn).unwrap());
        let found = |log: &wal::Log, lsn| find(&log.reader(), &at(lsn)).unwrap();
        assert_eq!(found(&log, 4).map(|found| found.lsn), Some(Lsn::FIRST));
        assert_eq!(found(&log, 6), None);
        log.append(&frame(2, &mut end, 2)).unwrap();
        assert_eq!(found(&log, 4), None);
    }
}
