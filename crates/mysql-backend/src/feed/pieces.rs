//! Reads a large transaction from the log, one chunk at a time (I14).

use std::collections::VecDeque;

use bytes::Bytes;
use plimsoll_mysql::binlog::begins_transaction;
use plimsoll_mysql::changes::{self, Changes, Dialect};
use wal::{Body, Cursor, LogReader, Lsn, Record};

use super::Error;
use super::monitor::Monitor;

/// The changes of the transaction that ends at the record `end`, without the rows that it rolled back. `first` is the
/// first chunk's record, if known. Holds one frame in memory.
pub(super) fn chunked_changes(
    reader: &LogReader,
    first: Option<Lsn>,
    end: Lsn,
    dialect: Dialect,
    monitor: &Monitor,
) -> Result<Changes, Error> {
    let first = open(reader, beginning(reader, first, end, monitor)?, end)?.next;
    Changes::in_chunks(dialect, || Ok(monitor.clone().watch(open(reader, first, end)?)))
        .map_err(|source| Error::Changes { lsn: end, source })
}

fn open(reader: &LogReader, first: Lsn, end: Lsn) -> Result<ChunkBuffer, wal::Error> {
    Ok(ChunkBuffer { cursor: reader.cursor(first)?, records: VecDeque::new(), next: first, end })
}

/// The chunks of a transaction, in order.
struct ChunkBuffer {
    cursor: Cursor,
    records: VecDeque<Record>,
    next: Lsn,
    end: Lsn,
}

impl Iterator for ChunkBuffer {
    type Item = Result<Bytes, changes::Error>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.next <= self.end {
            let Some(record) = self.records.pop_front() else {
                match self
                    .cursor
                    .next_frame(self.end)
                    .and_then(|frame| frame.map(|f| f.records()).transpose())
                {
                    Ok(Some(records)) => self.records = records.into(),
                    Ok(None) => return None,
                    Err(error) => return Some(Err(error.into())),
                }
                continue;
            };
            if record.lsn < self.next || record.lsn > self.end {
                continue;
            }
            self.next = record.lsn.next();
            match record.body {
                Body::Chunk(events) => return Some(Ok(events)),
                Body::ChunkEnd(transaction) => {
                    // An XA COMMIT knows only that the last chunk comes before it.
                    self.end = record.lsn;
                    return Some(Ok(transaction.events));
                }
                _ => {}
            }
        }
        None
    }
}

/// `first`, or else the last chunk before `end` that begins a transaction, searched for from the newest segment back.
/// The search is needed when a feed starts after that chunk.
fn beginning(
    reader: &LogReader,
    first: Option<Lsn>,
    end: Lsn,
    monitor: &Monitor,
) -> Result<Lsn, Error> {
    if let Some(first) = first {
        return Ok(first);
    }
    let mut before = end;
    for segment in reader.segments_in_memory().iter().rev().filter(|segment| segment.base_lsn < end)
    {
        let mut found = None;
        let mut cursor = reader.cursor(segment.base_lsn)?;
        while let Some(frame) = cursor.next_frame(before)? {
            monitor.check().map_err(|source| Error::Changes { lsn: end, source })?;
            for record in frame.records()?.into_iter().filter(|record| record.lsn < before) {
                if let Body::Chunk(events) = &record.body
                    && begins_transaction(events)
                        .map_err(changes::Error::from)
                        .map_err(|source| Error::Changes { lsn: record.lsn, source })?
                {
                    found = Some(record.lsn);
                }
            }
        }
        if let Some(found) = found {
            return Ok(found);
        }
        before = segment.base_lsn;
    }
    Err(Error::NoBeginning { lsn: end })
}
