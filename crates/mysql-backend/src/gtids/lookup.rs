//! Derives the executed set at any record of a log. All functions here block.

use plimsoll_mysql::binlog::GtidState;
use serde::{Deserialize, Serialize};
use wal::{Body, Disk, Error, LogReader, Lsn, Record, Transaction};

use super::record::{ExecutedSet, MAX_DISTANCE};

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
    while found.is_none() && read_from > floor {
        let (from, mut since) = (floor.max(back(read_from, step)), GtidState::default());
        for record in records(log, from, back(read_from, 1))? {
            let record = record?;
            if let Some(set) = ExecutedSet::of(&record.body) {
                (found, since) = (Some(set), GtidState::default());
            } else if let Some(gtid) = transaction(&record).and_then(|one| one.gtid.as_ref()) {
                since.add(gtid);
            }
        }
        later.merge(&since);
        (read_from, step) = (from, step * 2);
    }
    if found.is_none() {
        let joins = |saved: &Beginning| saved.lsn <= lsn && saved.lsn.next() >= read_from;
        found = Beginning::load(log)?.filter(joins).map(|saved| saved.set);
    }
    found.iter_mut().for_each(|set| set.gtids.merge(&later));
    Ok(found)
}

/// The set at the end of the log. If the log does not have it, the GTIDs of the retained segments.
pub fn executed_at_end(log: &LogReader) -> Result<GtidState, Error> {
    let found = log.written().map(|last| executed_at(log, last.lsn)).transpose()?;
    if let Some(set) = found.flatten() {
        return Ok(set.gtids);
    }
    let mut retained = GtidState::default();
    log.names()?.iter().for_each(|(first, last)| retained.add_span(first, last));
    Ok(retained)
}

/// The GTIDs of the transactions that begin at these records.
pub fn gtids_of(log: &LogReader, starts: impl Iterator<Item = Lsn>) -> Result<GtidState, Error> {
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
