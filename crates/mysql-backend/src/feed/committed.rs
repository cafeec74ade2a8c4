//! The log as whole, committed transactions: chunks are joined, and XA changes come at their commit.
//!
//! Feeds, `log dump` and PostgreSQL replicas all read it here.

use std::collections::HashMap;

use plimsoll_mysql::binlog::{begins_transaction, gap};
use plimsoll_mysql::changes::{self, Changes, Dialect};
use wal::{Body, Epoch, LogReader, Lsn, Record, Transaction, TransactionClass};

use super::Error;
use super::monitor::Monitor;
use super::past::{Older, Past};
use super::pieces::chunked_changes;
use super::records::{Open, Records};
use super::xa::{changes_at, dialect_at, search, xid};

/// One record of the log.
#[derive(Debug)]
pub struct Step {
    pub epoch: Epoch,
    pub record: Record,
    /// Its first chunk, or for an XA COMMIT that of its XA PREPARE, if the reader has passed it.
    first: Option<Lsn>,
}

impl Step {
    /// The transaction that ends with it.
    pub fn transaction(&self) -> Option<&Transaction> {
        match &self.record.body {
            Body::Transaction(one) | Body::ChunkEnd(one) => Some(one),
            _ => None,
        }
    }

    fn is(&self, classes: &[TransactionClass]) -> bool {
        self.transaction().is_some_and(|one| classes.contains(&one.class))
    }

    /// It starts with DDL.
    pub fn is_ddl(&self) -> bool {
        self.is(&[TransactionClass::Ddl, TransactionClass::CreateSelect])
    }

    /// Another server may be the source from here on.
    pub fn starts_epoch(&self) -> bool {
        matches!(self.record.body, Body::EpochStart(_))
    }

    /// The source has most likely changed.
    pub fn has_new_server(&self) -> bool {
        super::definitions::has_new_server(&self.record.body)
    }

    /// Transactions of the source are missing before it.
    pub fn is_gap(&self) -> bool {
        matches!(&self.record.body, Body::Transaction(one) if gap::is_marker(one))
    }

    /// Its changes are in earlier records, so the first may take long to come.
    pub(super) fn reads_back(&self) -> bool {
        matches!(self.record.body, Body::ChunkEnd(_)) || self.is(&[TransactionClass::XaCommit])
    }
}

/// Reads records in order. Its memory does not grow with a transaction (I14).
pub struct Committed {
    pub(super) records: Records,
    pub(super) monitor: Monitor,
    /// Records up to here are read only to find unfinished transactions.
    after: Option<Lsn>,
    dialect: Option<Dialect>,
    /// The first record of each prepared XA transaction, by xid. Bounded by how many the source has open.
    prepared: HashMap<String, Lsn>,
    /// The first chunk of a transaction whose end has not come.
    pub(super) chunked: Option<Lsn>,
    /// The archive object with the XA PREPARE of the last step.
    fetched: Option<Past>,
}

impl Committed {
    /// Continues after the record `after`. `unfinished` is what [`Committed::unfinished`] was there.
    pub fn new(log: LogReader, after: Option<Lsn>, unfinished: Option<Lsn>) -> Committed {
        let (earliest, next) = (unfinished.and(unfinished.max(log.first_lsn())), Lsn::after(after));
        Committed {
            records: Records::new(log, None, earliest.map_or(next, |earliest| earliest.min(next))),
            monitor: Monitor::default(),
            after,
            dialect: None,
            prepared: HashMap::new(),
            chunked: None,
            fetched: None,
        }
    }

    /// The same, with the records that were purged from `log` taken from the archive.
    ///
    /// # Errors
    /// Neither has the first record.
    pub(super) fn with_archive(mut self, older: Option<Older>) -> Result<Committed, Error> {
        self.records.older = older;
        self.records.seek().map(|()| self)
    }

    /// The first record of the oldest transaction that has begun and not ended.
    pub fn unfinished(&self) -> Option<Lsn> {
        self.prepared.values().copied().chain(self.chunked).min()
    }

    /// The next record, unless it is beyond `visible`, which must not decrease.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn next(&mut self, visible: Option<Lsn>) -> Result<Option<Step>, Error> {
        self.fetched = None;
        loop {
            let open =
                Open { chunked: self.chunked, prepared: self.prepared.values().min().copied() };
            let Some((epoch, record)) = self.records.next(visible, open)? else { return Ok(None) };
            let first = self.follow(&record)?;
            if Some(record.lsn) > self.after {
                return Ok(Some(Step { epoch, record, first }));
            }
        }
    }

    /// Returns [`Step::first`].
    fn follow(&mut self, Record { lsn, body, .. }: &Record) -> Result<Option<Lsn>, Error> {
        let (one, first) = match body {
            Body::Transaction(one) => (one, Some(*lsn)),
            Body::ChunkEnd(one) => (one, self.chunked),
            Body::Chunk(events) => {
                let wrong =
                    |error| Error::Changes { lsn: *lsn, source: changes::Error::from(error) };
                if begins_transaction(events).map_err(wrong)? {
                    self.chunked = Some(*lsn);
                }
                return Ok(None);
            }
            Body::EpochStart(_) => {
                (self.dialect, self.chunked) = (None, None);
                return Ok(None);
            }
            Body::FormatDescription { .. } => {
                self.dialect = None;
                return Ok(None);
            }
            Body::Heartbeat { .. } | Body::Membership(_) => return Ok(None),
        };
        self.chunked = None;
        let prepares = match one.class {
            TransactionClass::XaPrepare => true,
            TransactionClass::XaCommit | TransactionClass::XaRollback => false,
            _ => return Ok(first),
        };
        let Some(xid) = xid(*lsn, one, self.dialect(*lsn)?)? else { return Ok(None) };
        let earlier = self.prepared.remove(&xid);
        if !prepares {
            return Ok(earlier);
        }
        // Without its first chunk, XA COMMIT will search for it.
        self.prepared.extend(first.map(|first| (xid, first)));
        Ok(first)
    }

    /// How the events of the last step are to be read.
    pub(super) fn dialect(&mut self, lsn: Lsn) -> Result<Dialect, Error> {
        Ok(match self.dialect {
            Some(dialect) => dialect,
            None => *self.dialect.insert(dialect_at(&self.records.reader, lsn)?),
        })
    }

    /// The changes that the last step commits, which may have been logged by earlier chunks or by an XA PREPARE.
    ///
    /// # Errors
    /// The log cannot be read, or lacks the start of the transaction.
    pub fn changes(&mut self, step: &Step) -> Result<Option<Changes>, Error> {
        match step.transaction() {
            Some(one) if one.class == TransactionClass::XaCommit => {
                let lsn = step.record.lsn;
                let xid = xid(lsn, one, self.dialect(lsn)?)?.unwrap_or_default();
                self.prepared_changes(step, xid).map(Some)
            }
            _ if step.is(&[TransactionClass::XaPrepare, TransactionClass::XaRollback]) => Ok(None),
            _ => self.logged_changes(step),
        }
    }

    /// The changes among the events of the last step's transaction, whether they are committed or only prepared.
    ///
    /// # Errors
    /// As [`Committed::changes`].
    pub fn logged_changes(&mut self, step: &Step) -> Result<Option<Changes>, Error> {
        let (Some(one), lsn) = (step.transaction(), step.record.lsn) else { return Ok(None) };
        let (dialect, reader) = (self.dialect(lsn)?, &self.records.reader);
        Ok(Some(match step.record.body {
            Body::ChunkEnd(_) => chunked_changes(reader, step.first, lsn, dialect, &self.monitor)?
                .with_class(one.class),
            _ => Changes::of(one, dialect).map_err(|source| Error::Changes { lsn, source })?,
        }))
    }

    /// If the XA PREPARE precedes the log that is being read, searches the archive, newest object first.
    fn prepared_changes(&mut self, step: &Step, xid: String) -> Result<Changes, Error> {
        let (Records { reader, local, older, .. }, lsn) = (&self.records, step.record.lsn);
        let at = match step.first {
            Some(at) => Some(at).filter(|at| Some(*at) >= reader.first_lsn()),
            None => search(reader, lsn, &xid, &self.monitor)?,
        };
        if let Some(at) = at {
            return changes_at(reader, at, lsn, xid, &self.monitor);
        }
        let mut first = reader.first_lsn();
        while let (Some(older), Some(last)) = (older, first.and_then(Lsn::previous)) {
            let mut past = match older.open(last) {
                Err(error) if error.is_archive_gap() => break,
                past => past?,
            };
            let reader = past.reader();
            if let Some(at) = search(&reader, last.next(), &xid, &self.monitor)? {
                past.complete(
                    &older.runtime,
                    local,
                    at,
                    local.written().map_or(lsn, |end| end.lsn),
                )?;
                self.fetched = Some(past);
                return changes_at(&reader, at, lsn, xid, &self.monitor);
            }
            first = reader.first_lsn();
        }
        Err(Error::NotPrepared { lsn, xid })
    }
}
