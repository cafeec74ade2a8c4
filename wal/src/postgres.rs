//! PostgreSQL's WAL in the log. Not part of the public API.
//!
//! A run of WAL bytes travels as a [`Transaction`] whose positions name a timeline in place of a binlog file, so
//! stamping, acknowledging and indexing treat both engines alike. A timeline's description takes the place of the
//! format description event. On disk both have record kinds of their own (`FORMAT.md`, "PostgreSQL's WAL").

use bytes::Bytes;

use crate::format::codec::{Input, Sink};
use crate::format::version::WAL_VERSION;
pub use crate::ids::position::{lsn_text, parse_lsn, timeline_of, wal_position as position};
use crate::{Body, LogReader, Transaction, TransactionClass};

/// Whether the source of this log is PostgreSQL. `false` before the first epoch.
pub fn holds_wal(log: &LogReader) -> bool {
    log.view(|view| {
        let before = view.beginning.as_ref().map(|beginning| &beginning.context().position);
        view.segments.last().is_some_and(|newest| newest.header.version >= WAL_VERSION)
            || before.is_some_and(|position| timeline_of(&position.file).is_some())
    })
}

/// Consecutive WAL bytes of one timeline. They may begin and end inside a WAL record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// From 1.
    pub timeline: u32,
    /// The location of the first byte.
    pub start: u64,
    /// The end of the last whole WAL record so far. A standby that has replayed up to here has made this
    /// piece visible.
    pub complete: u64,
    /// When the source sent it, in microseconds since 1970 UTC.
    pub sent_micros: i64,
    /// CRC32 of the WAL page that has the last byte, from the page's start to that byte.
    pub page_crc: u32,
    pub bytes: Bytes,
}

impl Piece {
    /// The location after the last byte.
    pub fn end(&self) -> u64 {
        self.start.saturating_add(self.bytes.len() as u64)
    }

    /// As a record.
    pub fn body(&self) -> Body {
        let mut events = Vec::with_capacity(self.bytes.len() + 10);
        events.varint(self.end().saturating_sub(self.complete));
        events.put(&self.bytes);
        Body::Transaction(Transaction {
            class: TransactionClass::Rows,
            start: position(self.timeline, self.start),
            end: position(self.timeline, self.end()),
            gtid: None,
            commit_micros: self.sent_micros,
            end_crc: self.page_crc,
            events: events.into(),
        })
    }

    /// The reverse of [`Piece::body`]. `None` for any other record.
    pub fn of(body: &Body) -> Option<Piece> {
        let Body::Transaction(record) = body else { return None };
        let timeline = timeline_of(&record.start.file)?;
        let mut input = Input::new(&record.events);
        let incomplete = input.varint("incomplete WAL record").ok()?;
        Some(Piece {
            timeline,
            start: record.start.offset,
            complete: record.end.offset.checked_sub(incomplete)?,
            sent_micros: record.commit_micros,
            page_crc: record.end_crc,
            bytes: record.events.slice_ref(input.rest()),
        })
    }
}
