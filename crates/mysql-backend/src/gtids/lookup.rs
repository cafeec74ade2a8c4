//! Derives the executed set at any record of a log. All functions here block.

use plimsoll_mysql::binlog::{GtidState, gap};
use plimsoll_replication::stamp;
use serde::{Deserialize, Serialize};
use wal::{Body, Disk, Error, LogReader, Lsn, Record, Transaction};

use super::record::{ExecutedSet, MAX_BYTES, MAX_DISTANCE};

/// In the log's directory.
const FILE: &str = "gtids.json";
/// The search goes back in steps that double from this many records, because records may be large.
const FIRST_STEP: u64 = 16;

/// The set after the last record that retention has deleted.
#[derive(Debug, Serialize, Deserialize)]
pub struct Beginning {
    lsn: Lsn,
    #[serde(flatten)]
    set: ExecutedSet,
}

impl Beginning {
    /// For a log that is about to lose its records up to `lsn`.
    pub fn after(log: &LogReader, lsn: Lsn) -> Result<Option<Beginning>, Error> {
        Ok(executed_at(log, lsn)?.map(|set| Beginning { lsn, set }))
    }

    pub fn store(&self, log: &LogReader) -> Result<(), Error> {
        let json = serde_json::to_vec(self).expect("plain data");
        Disk::system().replace(&log.dir().join(FILE), &json)
    }

    fn load(log: &LogReader) -> Result<Option<Beginning>, Error> {
        let json = Disk::system().read(&log.dir().join(FILE))?;
        Ok(json.and_then(|json| serde_json::from_slice(&json).ok()))
    }
}

/// The set after the record `lsn`. `None` if the log does not have it: GTIDs are off, or an older release wrote it.
pub fn executed_at(log: &LogReader, lsn: Lsn) -> Result<Option<ExecutedSet>, Error> {
    loop {
        let Some(first) = log.first_lsn() else { return Ok(None) };
        let found = search(log, first, lsn);
        // Retention may have deleted what was being read.
        if matches!(found, Ok(Some(_))) || log.first_lsn() == Some(first) {
            return found;
        }
    }
}

fn search(log: &LogReader, first: Lsn, lsn: Lsn) -> Result<Option<ExecutedSet>, Error> {
    if log.written().is_none_or(|written| written.lsn < lsn) {
        return Ok(None);
    }
    let floor = first.max(back(lsn, MAX_DISTANCE));
    // `later` has the transactions from `read_from` up to `lsn`.
    let (mut found, mut later) = (None, GtidState::default());
    let (mut read_from, mut step) = (lsn.next(), FIRST_STEP);
    let (mut bytes, mut largest) = (0, 0);
    let mut has_gap = false;
    while found.is_none() && !has_gap && read_from > floor && bytes - largest <= MAX_BYTES {
        let (from, mut since) = (floor.max(back(read_from, step)), GtidState::default());
        for record in records(log, from, back(read_from, 1))? {
            let record = record?;
            let size = stamp::size(&record.body);
            (bytes, largest) = (bytes + size, size.max(largest));
            if let Some(set) = ExecutedSet::of(&record.body) {
                (found, since) = (Some(set), GtidState::default());
            } else if transaction(&record).is_some_and(gap::is_marker) {
                (found, has_gap) = (None, true);
            } else if let Some(gtid) = transaction(&record).and_then(|one| one.gtid.as_ref()) {
                since.add(gtid);
            }
        }
        later.merge(&since);
        (read_from, step) = (from, step * 2);
    }
    if found.is_none() && !has_gap {
        let joins = |saved: &Beginning| saved.lsn <= lsn && saved.lsn.next() >= read_from;
        found = Beginning::load(log)?.filter(joins).map(|saved| saved.set);
    }
    found.iter_mut().for_each(|set| set.gtids.merge(&later));
    Ok(found)
}

/// The set at the end of the log. If the log does not have it, the GTIDs of the retained segments.
pub fn executed_at_end(log: &LogReader) -> Result<ExecutedSet, Error> {
    match log.written().map(|last| executed_at(log, last.lsn)).transpose()?.flatten() {
        Some(set) => Ok(set),
        None => Ok(ExecutedSet { gtids: retained(log)?, recovering: true }),
    }
}

/// The GTIDs of the transactions in the log, and any gaps within a segment.
pub(crate) fn retained(log: &LogReader) -> Result<GtidState, Error> {
    let mut retained = GtidState::default();
    log.names()?.iter().for_each(|(first, last)| retained.add_span(first, last));
    Ok(retained)
}

/// The GTIDs of the transactions that begin at these records.
pub(crate) fn gtids_of(
    log: &LogReader,
    starts: impl Iterator<Item = Lsn>,
) -> Result<GtidState, Error> {
    let mut gtids = GtidState::default();
    for start in starts {
        next_transaction(log, start)?.and_then(|one| one.gtid).inspect(|gtid| gtids.add(gtid));
    }
    Ok(gtids)
}

/// The first transaction that ends at or after `from`.
pub(crate) fn next_transaction(log: &LogReader, from: Lsn) -> Result<Option<Transaction>, Error> {
    for record in records(log, from, log.written().map_or(from, |last| last.lsn))? {
        if let Some(found) = transaction(&record?) {
            return Ok(Some(found.clone()));
        }
    }
    Ok(None)
}

pub(crate) fn transaction(record: &Record) -> Option<&Transaction> {
    match &record.body {
        Body::Transaction(one) | Body::ChunkEnd(one) => Some(one),
        _ => None,
    }
}

/// The records from `from` up to and including `to`.
pub(crate) fn records(
    log: &LogReader,
    from: Lsn,
    to: Lsn,
) -> Result<impl Iterator<Item = Result<Record, Error>>, Error> {
    let mut cursor = log.cursor(from)?;
    let frames = std::iter::from_fn(move || cursor.next_frame(to).transpose());
    Ok(frames.flat_map(move |frame| match frame.and_then(|frame| frame.records()) {
        Ok(all) => all.into_iter().filter(|one| (from..=to).contains(&one.lsn)).map(Ok).collect(),
        Err(error) => vec![Err(error)],
    }))
}

/// `count` records before `lsn`, or the first of all.
pub(crate) fn back(lsn: Lsn, count: u64) -> Lsn {
    Lsn::new(lsn.get().saturating_sub(count)).unwrap_or(Lsn::FIRST)
}

#[cfg(test)]
mod tests {
    use plimsoll_replication::log::fixtures::{self, End};
    use plimsoll_replication::stamp::Stamper;
    use wal::{
        BinlogPosition, ClusterId, Epoch, Gtid, Incarnation, Log, LogOptions, Timestamp,
        TransactionClass,
    };

    use super::super::record::Tracker;
    use super::*;

    /// Three origins, with a gap after every thousand numbers.
    fn body(index: u64) -> Body {
        let number = 1 + index / 3 + index / 3000;
        Body::Transaction(Transaction {
            class: TransactionClass::Rows,
            start: BinlogPosition::new("bin.000001", 4 + index),
            end: BinlogPosition::new("bin.000001", 5 + index),
            gtid: Some(Gtid::Mysql { uuid: [(index % 3) as u8; 16], tag: String::new(), number }),
            commit_micros: 0,
            end_crc: 0,
            events: vec![1; 40].into(),
        })
    }

    #[test]
    fn the_set_is_exact_at_every_retained_record() {
        let folder = tempfile::tempdir().unwrap();
        let (cluster, incarnation) =
            (ClusterId::from_bytes([1; 16]), Incarnation::from_bytes([2; 16]));
        let options = LogOptions { segment_bytes: 1 << 16 };
        let mut log =
            Log::create(&folder.path().join("log"), cluster, incarnation, options).unwrap();
        let mut end = End { point: None, chain: log.chain() };
        log.append(&fixtures::frame(1, &mut end, 1)).unwrap();
        let mut stamper = Stamper::new(Epoch::FIRST, end.point, end.chain, None);
        let mut wanted: GtidState = "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-9".parse().unwrap();
        let (mut tracker, mut sets) = (Tracker::new(None, true), Vec::new());
        tracker.learn(&wanted, None);
        for index in 0..5000 {
            let last = log.tail().unwrap().lsn;
            let body = tracker.due(last).unwrap_or_else(|| body(index));
            tracker.count(&body);
            if let Body::Transaction(one) = &body {
                wanted.add(one.gtid.as_ref().unwrap());
            }
            let timestamp = Timestamp::new(1000 + index, 0).unwrap();
            log.append(&stamper.stamp(vec![body], [timestamp]).unwrap()[0].frame).unwrap();
            sets.push((last.next(), wanted.clone()));
        }
        let reader = log.reader();
        assert_eq!(executed_at(&reader, Lsn::FIRST).unwrap(), None);
        assert!(reader.segments().len() > 5);
        for segment in &reader.segments()[1..] {
            let through = back(segment.base_lsn, 1);
            // As `plimsoll backup-position` does, beside the agent.
            let other_process = LogReader::open(reader.dir()).unwrap();
            Beginning::after(&reader, through).unwrap().unwrap().store(&reader).unwrap();
            log.remover().remove_before(segment.base_lsn).unwrap().finish().unwrap();
            for (lsn, set) in sets.iter().filter(|(lsn, _)| *lsn >= through).step_by(397) {
                assert_eq!(&executed_at(&reader, *lsn).unwrap().unwrap().gtids, set, "LSN {lsn}");
            }
            assert_eq!(executed_at(&reader, back(through, 1)).unwrap(), None);
            let at_first = |log| executed_at(log, segment.base_lsn).unwrap().unwrap();
            assert_eq!(at_first(&other_process), at_first(&reader));
        }
    }
}
