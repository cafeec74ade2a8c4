//! Files and positions. [pure]

use std::fmt;

use bytes::Bytes;
use plimsoll_mysql::binlog::{self, EventHeader};
use wal::{BinlogPosition, Lsn, Timestamp};

use super::file_name;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub file: Lsn,
    pub offset: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", file_name(self.file), self.offset)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    /// The record that starts it.
    pub lsn: Lsn,
    /// Its format description event, as the source logged it.
    pub format: Bytes,
    /// The timestamp of its first record, unless it is resumed after a transaction.
    pub stamped: Option<Timestamp>,
}

impl File {
    /// When it began, in Unix seconds. Tools search files by that, and a promoted server's own file may be much older.
    pub fn started(&self) -> Result<u32, binlog::Error> {
        // A timestamp follows the clock, except in the logs of older releases.
        let seconds = self.stamped.map_or(0, |timestamp| timestamp.counter() / 1_000_000);
        Ok(EventHeader::decode(&self.format)?
            .timestamp
            .max(u32::try_from(seconds).unwrap_or(u32::MAX)))
    }

    /// Where the format description ends.
    pub fn header_end(&self) -> u64 {
        BinlogPosition::FIRST_OFFSET + self.format.len() as u64
    }
}

/// A point between two transactions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mark {
    pub file: File,
    /// The end of the file's last transaction so far.
    pub end: Option<u64>,
    /// The record of that transaction, or else the one that starts the file.
    pub lsn: Lsn,
}

impl Mark {
    pub fn start_of(file: File) -> Mark {
        Mark { lsn: file.lsn, end: None, file }
    }

    pub fn position(&self) -> Position {
        Position { file: self.file.lsn, offset: self.end.unwrap_or(self.file.header_end()) }
    }

    /// Whether a reader at `position` needs nothing before this point.
    pub(crate) fn is_at_or_before(&self, position: Position) -> bool {
        Position { file: self.file.lsn, offset: self.end.unwrap_or(0) } <= position
    }
}
