//! One feed: a thread that reads the log and sends lines into a channel.

mod feeds;
mod lines;
mod out;
mod progress;
mod shaping;

use std::sync::Arc;

use bytes::Bytes;
use plimsoll_mysql::binlog::begins_transaction;
use plimsoll_mysql::changes::{self, Changes, Dialect};
use plimsoll_node::token::Token;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio_util::sync::CancellationToken;
use wal::{
    Body, ClusterId, Cursor, Epoch, Frame, LogReader, Lsn, Record, Transaction, TransactionClass,
};

pub use self::feeds::{Feed, Feeds};
use self::out::{Gone, Out};
pub use self::progress::Marks;
use self::shaping::Shaping;
use super::cascades::Cascades;
use super::line::Language;
use super::monitor::Monitor;
use super::numbered::Numbered;
use super::past::{Older, Past};
use super::pieces::monitored_changes;
use super::snapshot::CatchUp;
use super::xa::{Prepared, changes_at, search};
use super::{Definitions, Error, ExcludedColumns, Filters, Tables};

const STOPPING: Error = Error::Ended("the agent is stopping; use another member's agent");

struct Reading {
    cluster: ClusterId,
    /// Reads `past`, if there is one, and then `local`.
    reader: LogReader,
    past: Option<Past>,
    older: Option<Older>,
    local: LogReader,
    visible: watch::Receiver<Option<Lsn>>,
    next: Lsn,
    tables: Tables,
    excluded: ExcludedColumns,
    language: Language,
    convert_charsets: bool,
    report_statements: bool,
    marks: Marks,
    shaping: Option<Shaping>,
    numbered: Numbered,
    catch_up: Option<CatchUp>,
    cascades: Cascades,
    definitions: Arc<Definitions>,
    monitor: Monitor,
    /// Determined by the preceding records.
    dialect: Option<Dialect>,
    prepared: Prepared,
    out: Out,
    /// The last record read since a line was sent, for the next progress line.
    passed: Option<(Token, Lsn)>,
    /// The last record that was fully processed, with or without lines.
    reached: Option<(Token, Lsn)>,
    /// The first chunk of a large transaction whose end has not been read.
    run: Option<Lsn>,
    stop: CancellationToken,
}

impl Reading {
    fn run(mut self, _place: OwnedSemaphorePermit) {
        let (tables, definitions) = (&self.tables, &*self.definitions);
        self.next.previous().into_iter().for_each(|position| definitions.advance(position));
        self.out.warnings = Filters { tables, excluded: &self.excluded, definitions }.warnings();
        if self.dialect.is_some_and(|dialect| dialect.mariadb) {
            self.out.warnings.extend(self.cascades.check(definitions));
        }
        if let Err(error) = self.all() {
            let error = if self.stop.is_cancelled() { STOPPING } else { error };
            let _ = self.out.flush();
            // If this fails, the consumer has disconnected.
            let _ = self.out.send(Err(error));
        }
    }

    fn all(&mut self) -> Result<(), Error> {
        let mut cursor = None;
        if self.prepared_at_start()?.is_err() {
            return Ok(());
        }
        loop {
            if self.is_past_end(self.next) {
                let _ = self.finish();
                return Ok(());
            }
            if let Some(past) = self.past.take() {
                if self.older(past)?.is_err() {
                    return Ok(());
                }
                cursor = None;
                continue;
            }
            let visible = *self.visible.borrow_and_update();
            let visible = visible.filter(|visible| *visible >= self.next);
            let read =
                visible.map(|visible| next_frame(&self.reader, &mut cursor, self.next, visible));
            let frame = match (read.transpose(), &self.older) {
                // Retention purged the record before the feed reached it. Continue from the archive.
                (Err(wal::Error::Gone { .. }), Some(older)) => {
                    // No line of an unfinished transaction has been sent, so start it again.
                    self.next = self.run.take().unwrap_or(self.next);
                    let past = older.open(self.next)?;
                    self.reader = past.reader();
                    self.past = Some(past);
                    continue;
                }
                (read, _) => read?.flatten(),
            };
            let (Some(frame), Some(visible)) = (frame, visible) else {
                if self.out.flush().is_err() || !self.change()? {
                    return Ok(());
                }
                continue;
            };
            if self.frame(&frame, visible)?.is_err() {
                return Ok(());
            }
            if self.next <= frame.last().lsn {
                cursor = None;
            }
        }
    }

    fn is_past_end(&self, lsn: Lsn) -> bool {
        self.catch_up.as_ref().is_some_and(|catch_up| lsn > catch_up.through())
    }

    /// An empty chunk distinguishes a complete catch-up from one that timed out on its consumer.
    fn finish(&mut self) -> Result<(), Gone> {
        self.passed = self.reached;
        self.progress()?;
        self.out.flush()?;
        self.out.send(Ok(Bytes::new()))
    }

    /// Sends the changes of one archive object, or switches to this member's log if that has every record still
    /// needed.
    fn older(&mut self, mut past: Past) -> Result<Result<(), Gone>, Error> {
        if self.stop.is_cancelled() {
            return Err(STOPPING);
        }
        let needed =
            [self.run, self.prepared.first()].into_iter().flatten().fold(self.next, Lsn::min);
        let is_local = |lsn| self.local.first_lsn().is_some_and(|first| first <= lsn);
        let more = match is_local(needed) {
            true => None,
            false => match past.more(&self.out.runtime, self.next) {
                Err(error) if error.is_archive_gap() && is_local(self.next) => {
                    // Append the rest of a large transaction to its first chunks. An XA transaction that was prepared
                    // long ago may never end, so it is searched for only when it does.
                    let joins = self.run.is_some_and(|run| !is_local(run));
                    let visible = *self.visible.borrow_and_update();
                    joins.then(|| past.join(&self.local, visible)).transpose()?
                }
                more => Some(Some(more?)),
            },
        };
        let Some(through) = more else {
            self.reader = self.local.clone();
            return Ok(Ok(()));
        };
        let Some(through) = through else {
            let goes_on = self.out.flush().is_ok() && self.change()?;
            self.past = Some(past);
            return Ok(if goes_on { Ok(()) } else { Err(Gone) });
        };
        past.forget(needed)?;
        let mut cursor = self.reader.cursor(self.next)?;
        while let Some(frame) = cursor.next_frame(through)? {
            if self.frame(&frame, through)?.is_err() {
                return Ok(Err(Gone));
            }
        }
        self.past = Some(past);
        Ok(Ok(()))
    }

    /// Sends the frame's records that are needed and visible. The first frame may begin before the needed ones. The
    /// last may end after `visible`, and is then read again.
    fn frame(&mut self, frame: &Frame, visible: Lsn) -> Result<Result<(), Gone>, Error> {
        if self.stop.is_cancelled() {
            return Err(STOPPING);
        }
        if self.out.sender.is_closed() {
            return Ok(Err(Gone));
        }
        let needed = |record: &Record| {
            record.lsn >= self.next && record.lsn <= visible && !self.is_past_end(record.lsn)
        };
        for record in frame.records()?.into_iter().filter(needed).collect::<Vec<_>>() {
            self.next = record.lsn.next();
            if self.record(frame.header().epoch, &record)?.is_err() {
                return Ok(Err(Gone));
            }
        }
        Ok(self.progress())
    }

    fn record(&mut self, epoch: Epoch, record: &Record) -> Result<Result<(), Gone>, Error> {
        let lsn = record.lsn;
        let token = Token { cluster: self.cluster, epoch, timestamp: record.timestamp };
        let wrong = |source| Error::Changes { lsn, source };
        if self.xa_step(record)?.is_err() {
            return Ok(Err(Gone));
        }
        let lines_before = self.out.count;
        self.definitions.see(&record.body);
        match &record.body {
            Body::Transaction(one) => {
                self.run = None;
                if self.transaction(&token, lsn, one)?.is_err() {
                    return Ok(Err(Gone));
                }
            }
            Body::EpochStart(start) => {
                self.run = None;
                self.dialect = Some(Dialect::of(&start.format_description).map_err(wrong)?);
            }
            Body::FormatDescription { event, .. } => {
                self.dialect = Some(Dialect::of(event).map_err(wrong)?);
            }
            Body::Chunk(events) => {
                if begins_transaction(events).map_err(changes::Error::from).map_err(wrong)? {
                    self.run = Some(lsn);
                }
            }
            Body::ChunkEnd(one) if one.class == TransactionClass::XaPrepare => {
                let dialect = self.dialect.ok_or(wal::Error::NoFormat(lsn))?;
                match self.run.take() {
                    Some(first) => self.prepared.note(first, one, dialect)?,
                    // The feed began after its first chunk, which XA COMMIT will search for.
                    None => self.prepared.forget(lsn, one, dialect)?,
                }
            }
            Body::ChunkEnd(one) => {
                if self.begin_long_read().is_err() {
                    return Ok(Err(Gone));
                }
                let (first, dialect) =
                    (self.run.take(), self.dialect.ok_or(wal::Error::NoFormat(lsn))?);
                let changes = monitored_changes(&self.reader, first, lsn, dialect, &self.monitor)?;
                if self.lines(&token, lsn, one, changes.with_class(one.class))?.is_err() {
                    return Ok(Err(Gone));
                }
            }
            Body::Heartbeat { .. } | Body::Membership(_) => {}
        }
        if self.run.is_some() {
            // Its first chunks have not been sent, so no position after them may be acknowledged.
            self.passed = self.passed.or(self.repeatable());
            return Ok(Ok(()));
        }
        self.reached = Some((token, lsn));
        self.passed = self.reached.filter(|_| self.out.count == lines_before);
        Ok(Ok(()))
    }

    fn transaction(
        &mut self,
        token: &Token,
        lsn: Lsn,
        one: &Transaction,
    ) -> Result<Result<(), Gone>, Error> {
        let dialect = self.dialect.ok_or(wal::Error::NoFormat(lsn))?;
        let changes = match one.class {
            TransactionClass::XaPrepare => return self.prepared.note(lsn, one, dialect).map(Ok),
            TransactionClass::XaRollback => return self.prepared.forget(lsn, one, dialect).map(Ok),
            TransactionClass::XaCommit => {
                if self.begin_long_read().is_err() {
                    return Ok(Err(Gone));
                }
                match self.prepared.commit(&self.reader, lsn, one, dialect, &self.monitor) {
                    Err(Error::NotPrepared { xid, .. }) => {
                        // Chunks are read from `_past` while the lines are sent.
                        let (changes, _past) = self.prepared_before(lsn, xid)?;
                        return self.lines(token, lsn, one, changes);
                    }
                    changes => changes?,
                }
            }
            TransactionClass::Rows | TransactionClass::Ddl | TransactionClass::CreateSelect => {
                Changes::of(one, dialect).map_err(|source| Error::Changes { lsn, source })?
            }
        };
        self.lines(token, lsn, one, changes)
    }

    /// The changes of an XA transaction whose XA PREPARE precedes the log being read. Searches the archive, newest
    /// object first.
    fn prepared_before(&self, lsn: Lsn, xid: String) -> Result<(Changes, Past), Error> {
        let mut first = self.reader.first_lsn();
        while let (Some(older), Some(last)) = (&self.older, first.and_then(Lsn::previous)) {
            if self.stop.is_cancelled() {
                return Err(STOPPING);
            }
            let mut past = match older.open(last) {
                Err(error) if error.is_archive_gap() => break,
                past => past?,
            };
            let reader = past.reader();
            if let Some(at) = search(&reader, last.next(), &xid, &self.monitor)? {
                let visible = self.visible.borrow().unwrap_or(lsn);
                past.complete(&older.runtime, &self.local, at, visible)?;
                return Ok((changes_at(&reader, at, lsn, xid, &self.monitor)?, past));
            }
            first = reader.first_lsn();
        }
        Err(Error::NotPrepared { lsn, xid })
    }
}

/// The frame that holds `next`, or follows what `cursor` gave last.
fn next_frame(
    reader: &LogReader,
    cursor: &mut Option<Cursor>,
    next: Lsn,
    visible: Lsn,
) -> Result<Option<Frame>, wal::Error> {
    let cursor = match cursor {
        Some(cursor) => cursor,
        None => cursor.insert(reader.cursor(next)?),
    };
    cursor.next_frame(visible)
}
