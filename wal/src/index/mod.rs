//! A segment's index: its frames in runs, and for each run what it may hold.
//!
//! A run is at least one frame and about [`RUN_BYTES`] long, so an index stays small even if every commit is
//! a frame of its own. A lookup returns the runs that may hold the record.
//!
//! An index never hides a record: a run that exceeds the index's limits matches everything. It is never
//! trusted either: frames are read and checked before a result is returned. A sealed segment's index is a
//! file beside it (`bytes.rs`, `FORMAT.md`), and is rebuilt if it is missing, corrupt or another segment's.
//! The newest segment's index is extended in memory on each lookup (`read/indexing.rs`), so appends do not pay for
//! it.

mod bytes;
mod collect;
mod store;
mod summary;

pub(crate) use store::{Growing, Indexes, Sealed, forget};
pub(crate) use summary::Summary;

use crate::{BinlogPosition, Epoch, Gtid, Lsn, Timestamp};

/// The size of a run's frames. Walking over their headers takes microseconds.
const RUN_BYTES: u64 = 32 << 10;

/// The most binlog file names in an index. A run with further ones may hold any position.
const MAX_FILES: usize = 1024;

/// The most GTID sources in an index. A run with further ones may hold any GTID.
const MAX_SOURCES: usize = 1024;

/// The most GTID sources in one run.
const MAX_RUN_SOURCES: usize = 8;

/// A GTID without its sequence number.
#[derive(Debug, Clone, PartialEq, Eq)]
enum GtidSource {
    Mysql { uuid: [u8; 16], tag: String },
    Mariadb { domain: u32, server: u32 },
}

impl GtidSource {
    fn is_of(&self, gtid: &Gtid) -> bool {
        match (self, gtid) {
            (GtidSource::Mysql { uuid, tag }, Gtid::Mysql { uuid: other, tag: its, .. }) => {
                uuid == other && tag == its
            }
            (
                GtidSource::Mariadb { domain, server },
                Gtid::Mariadb { domain: other, server: its, .. },
            ) => domain == other && server == its,
            _ => false,
        }
    }

    fn numbered(&self, number: u64) -> Gtid {
        match self {
            GtidSource::Mysql { uuid, tag } => {
                Gtid::Mysql { uuid: *uuid, tag: tag.clone(), number }
            }
            &GtidSource::Mariadb { domain, server } => {
                Gtid::Mariadb { domain, server, sequence: number }
            }
        }
    }

    fn of(gtid: &Gtid) -> GtidSource {
        match gtid {
            Gtid::Mysql { uuid, tag, .. } => GtidSource::Mysql { uuid: *uuid, tag: tag.clone() },
            Gtid::Mariadb { domain, server, .. } => {
                GtidSource::Mariadb { domain: *domain, server: *server }
            }
        }
    }
}

fn number(gtid: &Gtid) -> u64 {
    match gtid {
        Gtid::Mysql { number, .. } => *number,
        Gtid::Mariadb { sequence, .. } => *sequence,
    }
}

/// A binlog position whose file is an entry in the index's table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Spot {
    file: u16,
    offset: u64,
}

/// Which positions a run may hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Span {
    None,
    Any,
    /// Both ends included.
    Between(Spot, Spot),
}

/// The GTIDs of one source in a run, from the least number to the greatest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Interval {
    /// In the index's table.
    source: u16,
    low: u64,
    high: u64,
}

/// Consecutive frames.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Run {
    /// Where its first frame starts in the segment.
    offset: u64,
    first: Lsn,
    timestamp: Timestamp,
    /// The latest commit time in it.
    latest: Option<i64>,
    span: Span,
    /// `None`: any GTID.
    gtids: Option<Vec<Interval>>,
}

/// The index of one segment, up to the last frame that was added.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SegmentIndex {
    epoch: Epoch,
    pub base: Lsn,
    files: Vec<String>,
    sources: Vec<GtidSource>,
    runs: Vec<Run>,
    /// The last record added. Initially the one before `base`.
    pub last: Option<Lsn>,
    /// The offset after the last frame added.
    pub end: u64,
    /// The running checksums before the segment and at `end`.
    chains: (u32, u32),
}

/// The first and the last record of a range to search.
pub(crate) type Stretch = (Lsn, Lsn);

impl SegmentIndex {
    /// The records of run `index`.
    fn stretch(&self, index: usize) -> Option<Stretch> {
        let run = self.runs.get(index)?;
        let next = self.runs.get(index + 1).map(|next| next.first.previous());
        Some((run.first, next.unwrap_or(self.last)?))
    }

    fn may<'a>(
        &'a self,
        holds: impl Fn(&Run) -> bool + 'a,
    ) -> impl DoubleEndedIterator<Item = Stretch> + 'a {
        let indexes = (0..self.runs.len()).filter(move |&index| holds(&self.runs[index]));
        indexes.filter_map(|index| self.stretch(index))
    }

    /// Start and first record of the run that `lsn` is in.
    pub fn run_of(&self, lsn: Lsn) -> Option<(u64, Lsn)> {
        let after = self.runs.partition_point(|run| run.first <= lsn);
        self.runs.get(after.checked_sub(1)?).map(|run| (run.offset, run.first))
    }

    /// From where to look for the first record at or after `wanted`.
    pub fn at_timestamp(&self, wanted: Timestamp) -> Option<Lsn> {
        let after = self.runs.partition_point(|run| run.timestamp <= wanted);
        self.runs.get(after.saturating_sub(1)).map(|run| run.first)
    }

    /// Stretches with a transaction committed at or after `wanted`, oldest first.
    pub fn committed_from(&self, wanted: i64) -> impl Iterator<Item = Stretch> {
        self.may(move |run| run.latest >= Some(wanted))
    }

    /// Stretches that may hold this transaction, newest first.
    pub fn with_gtid(&self, wanted: &Gtid) -> Vec<Stretch> {
        let source = self.sources.iter().position(|source| source.is_of(wanted));
        let number = number(wanted);
        let holds = |run: &Run| {
            let Some(intervals) = &run.gtids else { return true };
            intervals.iter().any(|one| {
                Some(usize::from(one.source)) == source && (one.low..=one.high).contains(&number)
            })
        };
        self.may(holds).rev().collect()
    }

    /// Stretches that may hold a record that covers this position, newest first.
    pub fn with_position(&self, wanted: &BinlogPosition) -> Vec<Stretch> {
        let origin = |file: &String| BinlogPosition::new(file.as_str(), 0);
        // Compare each file name with the wanted one once, not once per run.
        let wanted_file = BinlogPosition::new(wanted.file.as_str(), 0);
        let orders: Vec<_> = self.files.iter().map(|file| origin(file).cmp(&wanted_file)).collect();
        let order = |spot: &Spot| {
            let file = orders.get(usize::from(spot.file)).copied();
            file.map(|file| file.then(spot.offset.cmp(&wanted.offset)))
        };
        let holds = |run: &Run| match &run.span {
            Span::None => false,
            Span::Any => true,
            Span::Between(low, high) => {
                order(low).is_none_or(|low| low.is_le())
                    && order(high).is_none_or(|high| high.is_ge())
            }
        };
        self.may(holds).rev().collect()
    }

    /// Its approximate size in memory.
    fn weight(&self) -> usize {
        let of_run = |run: &Run| {
            let intervals = run.gtids.as_ref().map_or(0, Vec::len);
            size_of::<Run>() + intervals * size_of::<Interval>()
        };
        self.runs.iter().map(of_run).sum::<usize>() + 64 * (self.files.len() + self.sources.len())
    }
}
