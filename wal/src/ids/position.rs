//! Binlog positions. A location in PostgreSQL's WAL is one whose file names a timeline.

use std::cmp::Ordering;
use std::fmt;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

/// A position in a server's binlog: the boundary *after* an event, as the server counts it.
///
/// Ordered by the file's number, then the offset: `bin.999999` comes before `bin.1000000`, which a comparison
/// of names gets wrong (MariaDB's own semi-sync compares them that way). Positions of different base names
/// are ordered by base name; do not rely on that.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BinlogPosition {
    /// The binlog file's name without a directory: `mysql-bin.000042`. Every record has two positions, so
    /// names of the usual length are stored inline.
    pub file: CompactString,
    /// Byte offset in the file. 64 bits: events carry only 32, a large transaction passes 4 GiB.
    pub offset: u64,
}

impl BinlogPosition {
    /// The offset of every file's first event, after the 4 magic bytes.
    pub const FIRST_OFFSET: u64 = 4;

    pub fn new(file: impl Into<CompactString>, offset: u64) -> BinlogPosition {
        BinlogPosition { file: file.into(), offset }
    }

    fn order_key(&self) -> (&str, Option<u64>, u64) {
        match self.file.rsplit_once('.') {
            Some((base, number)) => match number.parse() {
                Ok(number) => (base, Some(number), self.offset),
                Err(_) => (&self.file, None, self.offset),
            },
            None => (&self.file, None, self.offset),
        }
    }
}

impl PartialOrd for BinlogPosition {
    fn partial_cmp(&self, other: &BinlogPosition) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for BinlogPosition {
    fn cmp(&self, other: &BinlogPosition) -> Ordering {
        self.order_key().cmp(&other.order_key())
    }
}

impl fmt::Display for BinlogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match timeline_of(&self.file) {
            Some(timeline) => {
                write!(f, "{} on timeline {timeline}", lsn_text(self.offset))
            }
            None => write!(f, "{}:{}", self.file, self.offset),
        }
    }
}

/// The name of a binlog file never has a directory.
const PREFIX: &str = "pg_wal/timeline.";

/// A WAL location. These sort by timeline, then by `lsn`.
pub fn wal_position(timeline: u32, lsn: u64) -> BinlogPosition {
    BinlogPosition::new(compact_str::format_compact!("{PREFIX}{timeline}"), lsn)
}

/// The timeline that a position's `file` names. `None` for a binlog file.
pub fn timeline_of(file: &str) -> Option<u32> {
    let digits = file.strip_prefix(PREFIX).filter(|digits| !digits.starts_with(['0', '+']))?;
    digits.parse().ok()
}

/// A WAL location as PostgreSQL writes it, such as `0/16B3748`.
pub fn lsn_text(lsn: u64) -> String {
    format!("{:X}/{:X}", lsn >> 32, lsn & 0xffff_ffff)
}

/// The reverse of [`lsn_text`].
pub fn parse_lsn(text: &str) -> Option<u64> {
    let half =
        |digits: &str| u32::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'));
    let (high, low) = text.split_once('/')?;
    Some(u64::from(half(high)?) << 32 | u64::from(half(low)?))
}
