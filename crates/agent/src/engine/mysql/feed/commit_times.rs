//! When the source committed the transactions around a reader's position in a spool.

use wal::{Body, LogReader, Lsn, Record};

use crate::engine::mysql::parts::MysqlParts;
use crate::storage::spool;

/// In Unix microseconds, by the source's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitTime {
    /// Of the first transaction after the position.
    Next(i64),
    /// The log has none there. This is of its last one, if it has any.
    Last(Option<i64>),
}

/// Without a `position`, it is the stored one. Blocks its thread.
pub(super) fn around(
    parts: &MysqlParts,
    position: Option<Lsn>,
    last_transaction: Option<Lsn>,
) -> Result<CommitTime, wal::Error> {
    let stored = || spool::position(&parts.config, &parts.shared, parts.view.borrow().as_ref());
    let log = parts.log.reader();
    if let Some(next) = first_from(log, Lsn::after(position.or_else(stored)))? {
        return Ok(CommitTime::Next(next));
    }
    let last = last_transaction.and_then(|lsn| log.record_at(lsn).ok()?);
    Ok(CommitTime::Last(last.as_ref().and_then(commit_micros)))
}

fn first_from(log: &LogReader, from: Lsn) -> Result<Option<i64>, wal::Error> {
    let from = log.first_lsn().map_or(from, |first| first.max(from));
    let Some(end) = log.written().filter(|end| end.lsn >= from) else { return Ok(None) };
    let mut cursor = log.cursor(from)?;
    while let Some(frame) = cursor.next_frame(end.lsn)? {
        let records = frame.records_without_chunks()?;
        let first = records.iter().filter(|record| record.lsn >= from).find_map(commit_micros);
        if first.is_some() {
            return Ok(first);
        }
    }
    Ok(None)
}

fn commit_micros(record: &Record) -> Option<i64> {
    match &record.body {
        Body::Transaction(one) | Body::ChunkEnd(one) => Some(one.commit_micros),
        _ => None,
    }
}
