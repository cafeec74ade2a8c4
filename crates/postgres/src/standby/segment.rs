//! Puts a WAL file together from the log.

use wal::{LogReader, Lsn};

use super::stream::{Step, Stream};
use crate::error::{Error, Kind};
use crate::protocol::Streamed;
use crate::timeline::Timeline;

/// The segment of `timeline` that begins at `start`, if the log has all of it up to the record `limit`.
pub fn read(
    log: &LogReader,
    limit: Lsn,
    timeline: &Timeline,
    start: u64,
) -> Result<Option<Vec<u8>>, Error> {
    read_part(log, limit, timeline, (start, timeline.system.segment_bytes as usize))
}

/// The same for `length` bytes from any `start`.
pub(super) fn read_part(
    log: &LogReader,
    limit: Lsn,
    timeline: &Timeline,
    (start, length): (u64, usize),
) -> Result<Option<Vec<u8>>, Error> {
    let Some(first) = timeline.find(log, start)? else { return Ok(None) };
    let (mut cursor, mut stream) = (log.cursor(first)?, Stream::new(timeline.clone(), start));
    let mut segment = Vec::new();
    while let Some(frame) = cursor.next_frame(limit)? {
        for record in frame.records()?.iter().filter(|record| record.lsn <= limit) {
            match stream.step(record) {
                Ok(Step::Send(Streamed::Wal { bytes, .. })) => segment.extend_from_slice(&bytes),
                Ok(Step::Fork(..)) | Err(Error { kind: Kind::Missing, .. }) => return Ok(None),
                other => drop(other?),
            }
            if segment.len() >= length {
                segment.truncate(length);
                return Ok(Some(segment));
            }
        }
    }
    Ok(None)
}
