//! Reads records from the local log, or from the archive where retention has deleted them.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use plimsoll_mysql_backend::feed::{Older, Past};
use wal::{Body, Cursor, Epoch, LogReader, Lsn, Record};

use crate::error::Error;

/// An archive object is in memory while it is unpacked to disk. One at a time bounds that (I14).
static DOWNLOAD: Mutex<()> = Mutex::new(());

/// All records that this member can serve.
pub struct History {
    local: LogReader,
    archive: Option<Older>,
    /// The archive object that was used last.
    unpacked: Option<Past>,
}

impl History {
    pub fn new(local: LogReader, archive: Option<Older>) -> History {
        History { local, archive, unpacked: None }
    }

    pub fn local(&self) -> &LogReader {
        &self.local
    }

    pub(crate) fn first_local(&self) -> Lsn {
        self.local.first_lsn().unwrap_or(Lsn::FIRST)
    }

    /// The first record of each archive object before the local log, ascending, as far back as there is no gap.
    pub(crate) fn archived_starts(&self) -> Result<Vec<Lsn>, Error> {
        let local = self.first_local();
        let Some(older) = self.archive.as_ref().filter(|_| local > Lsn::FIRST) else {
            return Ok(Vec::new());
        };
        let catalog = older.runtime.block_on(older.archive.catalog())?;
        let available = catalog.begins(local)..local;
        Ok(catalog
            .labels()
            .iter()
            .map(|label| label.first)
            .filter(|first| available.contains(first))
            .collect())
    }

    /// `lsn`, or the first available record if that is later.
    pub(crate) fn first_from(&self, lsn: Lsn) -> Result<Lsn, Error> {
        let local = self.first_local();
        if lsn >= local {
            return Ok(lsn);
        }
        Ok(self.archived_starts()?.first().copied().unwrap_or(local).max(lsn))
    }

    /// A log that has `lsn`. An earlier result from the archive may become unreadable.
    pub(crate) fn log_with(&mut self, lsn: Lsn) -> Result<LogReader, Error> {
        if lsn >= self.first_local() {
            return Ok(self.local.clone());
        }
        let has = |log: &LogReader| log.point_at(lsn).is_ok_and(|point| point.is_some());
        if let Some(log) = self.unpacked.as_ref().map(Past::reader).filter(has) {
            return Ok(log);
        }
        let archive = self.archive.as_ref().ok_or_else(Error::purged)?;
        let _turn = DOWNLOAD.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(self.unpacked.insert(archive.open(lsn)?).reader())
    }
}

/// Committed records, in order.
pub struct Records {
    next: Lsn,
    cursor: Option<Cursor>,
    is_local: bool,
    /// The rest of the frame that was read last.
    frame: VecDeque<Record>,
    pub epoch: Epoch,
    /// The uncompressed size of all frames that were read.
    pub bytes_read: u64,
}

impl Records {
    pub fn from(next: Lsn) -> Records {
        Records {
            next,
            cursor: None,
            is_local: false,
            frame: VecDeque::new(),
            epoch: Epoch::FIRST,
            bytes_read: 0,
        }
    }

    pub(crate) fn next_lsn(&self) -> Lsn {
        self.next
    }

    pub fn rewind(&mut self, next: Lsn) {
        *self = Records { bytes_read: self.bytes_read, ..Records::from(next) };
    }

    /// Reads the next frame from the local log, unless one is at hand. `false` if that takes [`Records::next`], or if
    /// the next record starts a file.
    pub(crate) fn has_next_at_hand(&mut self, visible: Lsn) -> bool {
        // `next` meets an error again, and reports it.
        if self.frame.is_empty() && self.is_local {
            drop(self.read_frame(visible));
        }
        let starts_file =
            |body: &Body| matches!(body, Body::EpochStart(_) | Body::FormatDescription { .. });
        self.frame.front().is_some_and(|next| !starts_file(&next.body))
    }

    /// `None` after the record `visible`.
    pub fn next(&mut self, history: &mut History, visible: Lsn) -> Result<Option<Record>, Error> {
        if self.next > visible {
            return Ok(None);
        }
        // Retention may have deleted the cursor's next segment, or its archive object is at its end.
        if self.frame.is_empty() && !self.read_frame(visible).unwrap_or(false) {
            let log = history.log_with(self.next)?;
            self.is_local = log.dir() == history.local.dir();
            self.cursor = Some(log.cursor(self.next)?);
            if self.is_local {
                history.unpacked = None;
            }
            if !self.read_frame(visible)? {
                return Err(Error::Unavailable("this member's log is being replaced".to_owned()));
            }
        }
        self.next = self.next.next();
        Ok(self.frame.pop_front())
    }

    fn read_frame(&mut self, visible: Lsn) -> Result<bool, Error> {
        let Some(mut cursor) = self.cursor.take() else { return Ok(false) };
        let Some(frame) = cursor.next_frame(visible)? else { return Ok(false) };
        let wanted = self.next..=visible;
        self.frame = frame.records()?.into();
        self.frame.retain(|record| wanted.contains(&record.lsn));
        self.epoch = frame.header().epoch;
        self.bytes_read += u64::from(frame.header().raw_len);
        // Records above the commit point may be replaced, so the frame is read again for them (I4).
        self.cursor = (frame.last().lsn <= visible).then_some(cursor);
        Ok(!self.frame.is_empty())
    }
}
