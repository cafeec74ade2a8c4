//! XA transactions between their XA PREPARE and their XA COMMIT.

use std::collections::HashMap;

use plimsoll_mysql::binlog::{Opening, begins_transaction};
use plimsoll_mysql::changes::{self, Changes, Dialect};
use wal::{Body, LogReader, Lsn, Record, Transaction, TransactionClass};

use super::Error;
use super::monitor::Monitor;
use super::pieces::chunked_changes;

/// The changes that the XA PREPARE at `at` holds, for the XA COMMIT at `lsn`.
pub(super) fn changes_at(
    reader: &LogReader,
    at: Lsn,
    lsn: Lsn,
    xid: String,
    monitor: &Monitor,
) -> Result<Changes, Error> {
    let record = reader.record_at(at)?;
    match record.map(|record| record.body) {
        Some(Body::Transaction(prepared)) => Changes::of(&prepared, dialect_at(reader, at)?)
            .map_err(|source| Error::Changes { lsn, source }),
        Some(Body::Chunk(_)) => {
            chunked_changes(reader, Some(at), lsn, dialect_at(reader, at)?, monitor)
        }
        _ => Err(Error::NotPrepared { lsn, xid }),
    }
}

/// The XA transactions that are prepared but not ended at a consumer's offset. Their changes are sent at their XA
/// COMMIT, and are read then from the XA PREPARE. Each record is read once.
#[derive(Debug, Default)]
pub struct Unfinished {
    open: HashMap<String, Lsn>,
    /// The first chunk of an XA transaction whose last chunk has not been read.
    chunked: Option<Lsn>,
    /// Read up to here.
    through: Option<Lsn>,
}

impl Unfinished {
    /// The first record up to `last` that a consumer with the offset `acknowledged` still needs. `last` is before
    /// `acknowledged`.
    pub fn first_needed(
        &mut self,
        reader: &LogReader,
        last: Lsn,
        acknowledged: Lsn,
    ) -> Result<Option<Lsn>, Error> {
        if self.through > Some(acknowledged) {
            // This offset is earlier than the previous ones, so start over.
            *self = Unfinished::default();
        }
        self.read(reader, last)?;
        if self.first(last).is_some() {
            self.read(reader, acknowledged)?;
        }
        Ok(self.first(last))
    }

    fn first(&self, last: Lsn) -> Option<Lsn> {
        self.open.values().copied().chain(self.chunked).filter(|&lsn| lsn <= last).min()
    }

    fn read(&mut self, reader: &LogReader, to: Lsn) -> Result<(), Error> {
        let Some(first) = reader.first_lsn() else { return Ok(()) };
        let mut next = Lsn::after(self.through).max(first);
        let mut cursor = reader.cursor(next)?;
        while let Some(frame) = cursor.next_frame(to)? {
            let of_now = |record: &Record| (next..=to).contains(&record.lsn);
            for record in frame.records()?.into_iter().filter(of_now) {
                self.record(reader, &record)?;
            }
            next = frame.last().lsn.next();
        }
        self.through = self.through.max(Some(to));
        Ok(())
    }

    fn record(&mut self, reader: &LogReader, record: &Record) -> Result<(), Error> {
        let (one, first) = match &record.body {
            Body::Transaction(one) => (one, record.lsn),
            Body::ChunkEnd(one) => (one, self.chunked.unwrap_or(record.lsn)),
            Body::EpochStart(_) => {
                self.chunked = None;
                return Ok(());
            }
            _ => {
                if started(reader, record)?.is_some() {
                    self.chunked = Some(record.lsn);
                }
                return Ok(());
            }
        };
        self.chunked = None;
        let ends = match one.class {
            TransactionClass::XaPrepare => false,
            TransactionClass::XaCommit | TransactionClass::XaRollback => true,
            _ => return Ok(()),
        };
        let dialect = dialect_at(reader, record.lsn)?;
        let Some(xid) = xid(record.lsn, one, dialect)? else { return Ok(()) };
        match ends {
            true => self.open.remove(&xid),
            false => self.open.insert(xid, first),
        };
        Ok(())
    }
}

pub(super) fn xid(lsn: Lsn, one: &Transaction, dialect: Dialect) -> Result<Option<String>, Error> {
    changes::xid(one, dialect.checksum).map_err(|source| Error::Changes { lsn, source })
}

/// The xid, if the record is a whole XA PREPARE or the first chunk of an XA transaction.
fn started(reader: &LogReader, record: &Record) -> Result<Option<String>, Error> {
    let lsn = record.lsn;
    let wrong = |error| Error::Changes { lsn, source: changes::Error::Binlog(error) };
    match &record.body {
        Body::Transaction(one) if one.class == TransactionClass::XaPrepare => {
            xid(lsn, one, dialect_at(reader, lsn)?)
        }
        Body::Chunk(events) if begins_transaction(events).map_err(wrong)? => {
            match Opening::of(events, dialect_at(reader, lsn)?.checksum).map_err(wrong)? {
                Opening::Xa(xid) => Ok(Some(xid)),
                Opening::Rows | Opening::CreateSelect => Ok(None),
            }
        }
        _ => Ok(None),
    }
}

/// How the events of a record are to be read.
pub fn dialect_at(reader: &LogReader, lsn: Lsn) -> Result<Dialect, Error> {
    let (_, event) = reader.format_at(lsn)?;
    Dialect::of(&event).map_err(|source| Error::Changes { lsn, source })
}

/// Finds the last XA PREPARE with this xid before `end`, for a feed that started after it. Reads the whole log, once
/// for each transaction that was prepared when the feed started.
pub(super) fn search(
    reader: &LogReader,
    end: Lsn,
    xid: &str,
    monitor: &Monitor,
) -> Result<Option<Lsn>, Error> {
    let Some(first) = reader.first_lsn() else { return Ok(None) };
    let mut cursor = reader.cursor(first)?;
    let mut found = None;
    while let Some(frame) = cursor.next_frame(end)? {
        monitor.check().map_err(|source| Error::Changes { lsn: end, source })?;
        for record in frame.records()?.into_iter().take_while(|record| record.lsn < end) {
            if started(reader, &record)?.as_deref() == Some(xid) {
                found = Some(record.lsn);
            }
        }
    }
    Ok(found)
}
