//! Reads a member's log, to show where its WAL ends and where timelines fork.

use std::path::Path;

use wal::postgres::{Piece, timeline_of};
use wal::{Body, LogReader, Lsn};

use crate::support::{Context, Result, bail, ensure};

/// The start of a timeline.
#[derive(Debug)]
pub struct Fork {
    pub at: u64,
    /// Where the log's WAL of the timeline before it ends.
    pub old_end: u64,
}

pub fn forks(directory: &Path) -> Result<Vec<Fork>> {
    let log = LogReader::open(directory)?;
    let last = log.written().context("an empty log")?.lsn;
    let mut cursor = log.cursor(log.first_lsn().context("an empty log")?)?;
    let (mut forks, mut timeline, mut old_end) = (Vec::new(), 1, 0);
    while let Some(frame) = cursor.next_frame(last)? {
        for record in frame.records()? {
            if let Body::FormatDescription { position, .. } = &record.body {
                let next = timeline_of(&position.file).context("a binlog position")?;
                if next > timeline {
                    forks.push(Fork { at: position.offset, old_end });
                    (timeline, old_end) = (next, position.offset);
                }
            } else if let Some(piece) = Piece::of(&record.body) {
                old_end = piece.end();
            }
        }
    }
    Ok(forks)
}

/// The last WAL in the log.
pub fn last_piece(directory: &Path) -> Result<Piece> {
    let log = LogReader::open(directory)?;
    let last = log.written().context("an empty log")?.lsn;
    for lsn in (1..=last.get()).rev().filter_map(Lsn::new) {
        let record = log.record_at(lsn)?.context("the log has no WAL")?;
        if let Some(piece) = Piece::of(&record.body) {
            return Ok(piece);
        }
    }
    bail!("the log has no WAL")
}

/// Where the log ends. Fails unless it has more than a page of an unfinished WAL record.
pub fn unfinished_record_end(directory: &Path) -> Result<u64> {
    let piece = last_piece(directory)?;
    ensure!(piece.end() > piece.complete + 8192, "its last record is whole");
    Ok(piece.end())
}
