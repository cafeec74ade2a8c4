//! What of a log is to be archived, and what of it is. [pure, but for one frame that is read]

use plimsoll_node::Error;
use wal::{Label, LogReader, Lsn, SegmentInfo};

use super::error;
use super::{Archive, Catalog};

/// Records that are due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Due {
    /// The first one that is not there.
    pub first: Lsn,
    /// The end of its segment.
    pub through: Lsn,
}

/// The next records of a log that the archive lacks: those of one sealed segment, all of them
/// `committed`. What is not there between the archive's end and the log's beginning is lost to it.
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

/// The furthest archive object up to whose end the archive has all records since this log's beginning, or which
/// ends right in front of it. Of an archive that is ahead, only what ends with `end` at the latest: up to
/// there this log is like the others.
pub fn reached<'a>(
    reader: &LogReader,
    catalog: &'a Catalog,
    end: Option<Lsn>,
) -> Option<&'a Label> {
    let (first, end) = (reader.first_archivable()?, end?);
    let before = first.previous().and_then(|before| catalog.reaches_within(before, end));
    before.or_else(|| catalog.reaches_within(first, end))
}

/// Up to which record this log is in the archive, without a gap since its beginning and no further than
/// `end`. The running checksum there proves that all in front of it is the same.
///
/// # Errors
/// [`Error::Differs`]; [`Error::Log`].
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
