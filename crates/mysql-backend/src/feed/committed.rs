//! The local log as whole, committed transactions, for an applier that needs their values.

use std::collections::VecDeque;

use plimsoll_mysql::binlog::{begins_transaction, gap};
use plimsoll_mysql::changes::{self, Changes, Dialect};
use wal::{Body, Cursor, LogReader, Lsn, Record, Timestamp, Transaction, TransactionClass};

use super::monitor::Monitor;
use super::xa::{Prepared, dialect_at};
use super::{Error, chunked_changes};

/// One record of the log.
#[derive(Debug)]
pub struct Step {
    pub lsn: Lsn,
    pub timestamp: Timestamp,
    /// It starts with DDL.
    pub is_ddl: bool,
    /// Another server may be the source from here on.
    pub starts_epoch: bool,
    /// The source has most likely changed.
    pub has_new_server: bool,
    /// Transactions of the source are missing before it.
    pub is_gap: bool,
    /// The changes that it commits, which may have been logged by earlier chunks or by an XA PREPARE.
    pub changes: Option<Changes>,
}

/// Reads records in order.
pub struct Committed {
    reader: LogReader,
    cursor: Option<Cursor>,
    records: VecDeque<Record>,
    next: Lsn,
    /// Records up to here are read only to find unfinished transactions.
    after: Lsn,
    dialect: Option<Dialect>,
    prepared: Prepared,
    /// The first chunk of a transaction whose end has not come.
    chunked: Option<Lsn>,
}

impl Committed {
    /// Continues after the record `after`. `unfinished` is what [`Committed::unfinished`] was there.
    pub fn new(reader: LogReader, after: Lsn, unfinished: Option<Lsn>) -> Committed {
        let earliest = unfinished.and(unfinished.max(reader.first_lsn()));
        Committed {
            next: earliest.map_or(after.next(), |earliest| earliest.min(after.next())),
            reader,
            cursor: None,
            records: VecDeque::new(),
            after,
            dialect: None,
            prepared: Prepared::default(),
            chunked: None,
        }
    }

    /// The first record of the oldest transaction that has begun and not ended.
    pub fn unfinished(&self) -> Option<Lsn> {
        self.prepared.first().into_iter().chain(self.chunked).min()
    }

    /// The next record, unless it is beyond `visible`, which must not decrease.
    ///
    /// # Errors
    /// The log cannot be read, or lacks the start of a transaction.
    pub fn next(&mut self, visible: Lsn) -> Result<Option<Step>, Error> {
        while self.next <= visible {
            let Some(record) = self.records.pop_front() else {
                if !self.read_frame(visible)? {
                    break;
                }
                continue;
            };
            self.next = record.lsn.next();
            let step = self.step(&record)?;
            if step.lsn > self.after {
                return Ok(Some(step));
            }
        }
        Ok(None)
    }

    fn read_frame(&mut self, visible: Lsn) -> Result<bool, Error> {
        let cursor = match &mut self.cursor {
            Some(cursor) => cursor,
            None => self.cursor.insert(self.reader.cursor(self.next)?),
        };
        let Some(frame) = cursor.next_frame(visible)? else { return Ok(false) };
        if frame.last().lsn > visible {
            // The rest may still be replaced, so it is read again.
            self.cursor = None;
        }
        let wanted = self.next..=visible;
        self.records
            .extend(frame.records()?.into_iter().filter(|record| wanted.contains(&record.lsn)));
        Ok(true)
    }

    fn step(&mut self, record: &Record) -> Result<Step, Error> {
        let lsn = record.lsn;
        let mut step = Step {
            lsn,
            timestamp: record.timestamp,
            is_ddl: false,
            starts_epoch: matches!(record.body, Body::EpochStart(_)),
            has_new_server: super::definitions::has_new_server(&record.body),
            is_gap: matches!(&record.body, Body::Transaction(one) if gap::is_marker(one)),
            changes: None,
        };
        match &record.body {
            Body::Transaction(one) | Body::ChunkEnd(one) => {
                let is_chunked = matches!(record.body, Body::ChunkEnd(_));
                step.is_ddl =
                    matches!(one.class, TransactionClass::Ddl | TransactionClass::CreateSelect);
                step.changes = self.changes(lsn, one, is_chunked)?;
            }
            Body::Chunk(events) => {
                let wrong = |error| Error::Changes { lsn, source: changes::Error::from(error) };
                if begins_transaction(events).map_err(wrong)? {
                    self.chunked = Some(lsn);
                }
            }
            Body::EpochStart(_) => (self.dialect, self.chunked) = (None, None),
            Body::FormatDescription { .. } => self.dialect = None,
            Body::Heartbeat { .. } | Body::Membership(_) => {}
        }
        Ok(step)
    }

    fn changes(
        &mut self,
        lsn: Lsn,
        one: &Transaction,
        is_chunked: bool,
    ) -> Result<Option<Changes>, Error> {
        let dialect = match self.dialect {
            Some(dialect) => dialect,
            None => *self.dialect.insert(dialect_at(&self.reader, lsn)?),
        };
        let (first, is_new) = (self.chunked.take(), lsn > self.after);
        let changes = match one.class {
            TransactionClass::XaPrepare => {
                match if is_chunked { first } else { Some(lsn) } {
                    Some(first) => self.prepared.note(first, one, dialect)?,
                    // XA COMMIT will search for the first chunk.
                    None => self.prepared.forget(lsn, one, dialect)?,
                }
                return Ok(None);
            }
            TransactionClass::XaCommit if is_new => {
                self.prepared.commit(&self.reader, lsn, one, dialect, &Monitor::default())?
            }
            TransactionClass::XaCommit | TransactionClass::XaRollback => {
                return self.prepared.forget(lsn, one, dialect).map(|()| None);
            }
            _ if !is_new => return Ok(None),
            class if is_chunked => {
                chunked_changes(&self.reader, first, lsn, dialect)?.with_class(class)
            }
            _ => Changes::of(one, dialect).map_err(|source| Error::Changes { lsn, source })?,
        };
        Ok(Some(changes))
    }
}
