//! Determines which records of a log are archived, and which are due. [pure, except for reading one frame]

use plimsoll_node::Error;
use wal::{Label, LogReader, Lsn, SegmentInfo};

use super::error;
use super::{Archive, Catalog};

/// Records that are due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Due {
    /// The first record that the archive lacks.
    pub first: Lsn,
    /// The end of its segment.
    pub through: Lsn,
}

/// The next records of a log that the archive lacks: those of one sealed segment, all of them `committed`. A gap
/// between the archive's end and the log's beginning is never filled.
pub fn due(segments: &[SegmentInfo], catalog: &Catalog, committed: Option<Lsn>) -> Option<Due> {
    let begin = segments.first()?.base_lsn;
    let first = catalog.reaches(begin).map_or(begin, |label| label.last.lsn.next());
    let holding = |segment: &&SegmentInfo| segment.last_lsn >= Some(first);
    let segment = segments.iter().find(holding).filter(|segment| segment.sealed)?;
    let through = segment.last_lsn.filter(|last| Some(*last) <= committed)?;
    Some(Due { first, through })
}

/// [`due`] for the segments of `reader` that can be archived.
pub fn due_in(reader: &LogReader, catalog: &Catalog, committed: Option<Lsn>) -> Option<Due> {
    let first = reader.first_archivable()?;
    let mut segments = reader.segments_in_memory();
    segments.retain(|segment| segment.base_lsn >= first);
    due(&segments, catalog, committed)
}

/// The last object of the unbroken archived run since this log's beginning, or the one that ends just before that
/// beginning. If the archive is ahead, only objects that end at or before `end` count, because this log is known to
/// match the others only that far.
pub fn reached<'a>(
    reader: &LogReader,
    catalog: &'a Catalog,
    end: Option<Lsn>,
) -> Option<&'a Label> {
    let (first, end) = (reader.first_archivable()?, end?);
    let before = first.previous().and_then(|before| catalog.reaches_within(before, end));
    before.or_else(|| catalog.reaches_within(first, end))
}

/// The last record, at most `end`, up to which this log is archived without a gap since its beginning. The running
/// checksum there proves that all earlier records are the same.
///
/// # Errors
/// The checksums differ, or the log cannot be read.
pub fn proven(
    reader: &LogReader,
    archive: &Archive,
    catalog: &Catalog,
    end: Option<Lsn>,
) -> Result<Option<Lsn>, Error> {
    let Some(label) = reached(reader, catalog, end) else { return Ok(None) };
    let lsn = label.last.lsn;
    let beginning = reader.beginning().filter(|beginning| beginning.last().lsn == lsn);
    let ours = match beginning {
        Some(beginning) => Some((beginning.last(), beginning.chain())),
        None => reader.frame_at(lsn)?.map(|frame| (frame.last(), frame.header().chain)),
    };
    match ours {
        None => Ok(None),
        Some(ours) if ours == (label.last, label.chain) => Ok(Some(lsn)),
        Some(_) => Err(error::diverged(archive.url(), lsn)),
    }
}
