//! The records of the log in order, from this member's log or from the archive.

use std::collections::VecDeque;

use wal::{Cursor, Epoch, LogReader, Lsn, Record};

use super::Error;
use super::past::{Older, Past};

/// The first records of the transactions that have begun and not ended. They are read again at their end.
#[derive(Debug, Clone, Copy)]
pub(super) struct Open {
    pub chunked: Option<Lsn>,
    pub prepared: Option<Lsn>,
}

pub(super) struct Records {
    pub local: LogReader,
    pub older: Option<Older>,
    /// The log that has the last record: `local`, or that of `past`.
    pub reader: LogReader,
    /// The records from the archive, and how far they may be read.
    past: Option<(Past, Option<Lsn>)>,
    cursor: Option<Cursor>,
    /// The rest of the frame that was read last.
    frame: VecDeque<Record>,
    epoch: Epoch,
    pub next: Lsn,
}

impl Records {
    pub fn new(local: LogReader, older: Option<Older>, next: Lsn) -> Records {
        let (reader, frame) = (local.clone(), VecDeque::new());
        Records { local, older, reader, past: None, cursor: None, frame, epoch: Epoch::FIRST, next }
    }

    /// Continues in the archive if retention has deleted the next record. Fails if that lacks it too.
    pub fn seek(&mut self) -> Result<(), Error> {
        match (self.local.cursor(self.next), &self.older) {
            (Err(wal::Error::Gone { .. }), Some(older)) => {
                let past = older.open(self.next)?;
                (self.reader, self.cursor) = (past.reader(), None);
                self.past = Some((past, None));
                Ok(())
            }
            (cursor, _) => Ok(cursor.map(drop)?),
        }
    }

    pub fn is_between_frames(&self) -> bool {
        self.frame.is_empty()
    }

    /// `None` after the record `visible`, which must not decrease.
    pub fn next(
        &mut self,
        visible: Option<Lsn>,
        open: Open,
    ) -> Result<Option<(Epoch, Record)>, Error> {
        while self.frame.is_empty() {
            let Some(last) = self.readable(visible, open)?.filter(|last| *last >= self.next) else {
                return Ok(None);
            };
            match self.read_frame(last) {
                Ok(true) => {}
                Ok(false) => return Ok(None),
                Err(wal::Error::Gone { .. }) if self.older.is_some() && self.past.is_none() => {
                    self.next = open.chunked.unwrap_or(self.next);
                    self.cursor = None;
                    self.seek()?;
                }
                Err(error) => return Err(error.into()),
            }
        }
        let record = self.frame.pop_front().inspect(|record| self.next = record.lsn.next());
        Ok(record.map(|record| (self.epoch, record)))
    }

    fn read_frame(&mut self, last: Lsn) -> Result<bool, wal::Error> {
        let cursor = match &mut self.cursor {
            Some(cursor) => cursor,
            None => self.cursor.insert(self.reader.cursor(self.next)?),
        };
        let Some(frame) = cursor.next_frame(last)? else { return Ok(false) };
        // The rest may still be replaced, so it is read again (I4).
        self.cursor.take_if(|_| frame.last().lsn > last);
        (self.epoch, self.frame) = (frame.header().epoch, frame.records()?.into());
        self.frame.retain(|record| (self.next..=last).contains(&record.lsn));
        Ok(true)
    }

    /// The last record that may be read now. Fetches the next archive object, or returns to this member's log once
    /// that has every record that is still needed.
    fn readable(&mut self, visible: Option<Lsn>, open: Open) -> Result<Option<Lsn>, Error> {
        let (Some((past, last)), Some(older)) = (&mut self.past, &self.older) else {
            return Ok(visible);
        };
        if *last >= Some(self.next) {
            return Ok(*last);
        }
        let needed = [open.chunked, open.prepared].into_iter().flatten().fold(self.next, Lsn::min);
        let is_local = |lsn| self.local.first_lsn().is_some_and(|first| first <= lsn);
        let more = match is_local(needed) {
            true => None,
            false => match past.more(&older.runtime, self.next) {
                Err(error) if error.is_archive_gap() && is_local(self.next) => {
                    // Append the rest of a large transaction to its first chunks. An XA transaction that was prepared
                    // long ago may never end, so it is searched for only when it does.
                    let joins = open.chunked.is_some_and(|first| !is_local(first));
                    joins.then(|| past.join(&self.local, visible)).transpose()?
                }
                more => Some(Some(more?)),
            },
        };
        self.cursor = None;
        let Some(more) = more else {
            (self.reader, self.past) = (self.local.clone(), None);
            return Ok(visible);
        };
        past.forget(needed)?;
        *last = more;
        Ok(more)
    }
}
