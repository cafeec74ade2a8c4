//! Frees a standby that waits for the rest of a WAL record which a failover has cut off.
//!
//! If the old timeline ends inside a record and at the end of a segment, a standby asks for the next segment of the new
//! timeline. It never gets the segment with the fork. It waits until the primary reaches the next one, and then exits
//! with `PANIC: could not open file`. Without the start of that record, it asks for the right segment after a restart.

use std::fs::OpenOptions;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;

use super::{DataDirectory, failed};
use crate::error::{Error, Kind};
use crate::timeline::Timeline;

impl DataDirectory {
    /// The standby asks for `timeline` from `start` on. If that skips the fork, zeroes the older timelines' WAL beyond
    /// the fork, and fails with [`Kind::TornRecord`].
    pub(crate) fn check_start(&self, timeline: &Timeline, start: u64) -> Result<(), Error> {
        let system = &timeline.system;
        let Some(fork) = timeline.ancestors.last().map(|parent| parent.end) else { return Ok(()) };
        let file = |number| self.path().join("pg_wal").join(system.segment_name(number, fork));
        if start <= fork || file(timeline.number).exists() {
            return Ok(());
        }
        // A restartpoint removes a segment's files of all timelines together.
        let older = timeline.ancestors.iter().map(|ancestor| file(ancestor.timeline));
        let older: Vec<_> = older.filter(|path| path.exists()).collect();
        if older.is_empty() {
            return Ok(());
        }
        let (owner, offset) = (self.owner()?.0, fork - system.segment_start(fork));
        for path in &older {
            let zero = || {
                let mut file = OpenOptions::new().write(true).open(path)?;
                // The agent may be root, and the name a link.
                if file.metadata()?.uid() != owner {
                    return Err(io::Error::other("it does not belong to the server's system user"));
                }
                file.seek(SeekFrom::Start(offset))?;
                io::copy(&mut io::repeat(0).take(system.segment_bytes - offset), &mut file)?;
                file.sync_data()
            };
            zero().map_err(failed("erase an unfinished WAL record in", path))?;
        }
        let why = "the standby waits for the rest of a WAL record that a failover has cut off, and must restart";
        Err(Error::new(Kind::TornRecord, why))
    }
}
