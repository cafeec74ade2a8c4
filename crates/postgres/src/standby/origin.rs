//! Determines from a standby's files whether its timeline is the log's (I23).
//!
//! A server that was promoted and made a standby again is on a timeline of its own. The cluster can have one with the
//! same number, and even the same fork. Only the WAL differs then.

use std::fs::{self, File};
use std::io::ErrorKind::NotFound;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use wal::{LogReader, Lsn, SourceContext};

use super::segment;
use crate::capture::LogEnd;
use crate::directory::control::Control;
use crate::directory::{DataDirectory, failed};
use crate::error::{Error, blocking};
use crate::timeline::{Timeline, parse_history};

/// A timeline's first record and a checkpoint are longer. These bytes include the record's CRC.
const RECORD_START: u64 = 40;
const PAGE_HEADER: u64 = 24;

/// The origin of the WAL that a standby has replayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Nothing contradicts the log.
    Cluster,
    /// The log has not got far enough to tell.
    Unknown,
    /// This timeline and its later ones are not the log's.
    Own(u32),
}

/// Compares the standby in `directory` with a log whose last record is `tail`.
pub async fn of(
    directory: Arc<DataDirectory>,
    log: LogReader,
    (tail, context): (Lsn, SourceContext),
) -> Result<Origin, Error> {
    // A backup's control file does not match its WAL yet.
    if directory.is_being_restored() || directory.history_files().is_empty() {
        return Ok(Origin::Cluster);
    }
    let control = directory.control().await?;
    blocking(move || {
        let end = LogEnd::of(&log, tail, &context)?;
        Comparison { directory, log, tail, end }.run(&control)
    })
    .await
}

struct Comparison {
    directory: Arc<DataDirectory>,
    log: LogReader,
    tail: Lsn,
    end: LogEnd,
}

impl Comparison {
    fn run(&self, control: &Control) -> Result<Origin, Error> {
        let logged = &self.end.timeline;
        // Another system is refused for that reason.
        if control.system_id != logged.system.system_id {
            return Ok(Origin::Cluster);
        }
        let own = self.history(control.timeline)?;
        let mut first_record = Some(Origin::Cluster);
        for (parent, number) in own.ancestors.iter().zip(own.numbers().skip(1)) {
            if parent.timeline == logged.number && parent.end >= self.end.complete {
                return Ok(Origin::Unknown);
            }
            if logged.fork(parent.timeline) != Some((parent.end, number)) {
                return Ok(Origin::Own(number));
            }
            first_record = self.record(&own, number, parent.end)?;
            if let Some(origin) = first_record.filter(|origin| *origin != Origin::Cluster) {
                return Ok(origin);
            }
        }
        // The server removes a timeline's first record only after a checkpoint on it.
        if first_record.is_none() && control.checkpoint_timeline == own.number {
            first_record = self.record(&own, own.number, control.checkpoint)?;
        }
        Ok(first_record.unwrap_or(Origin::Cluster))
    }

    /// The standby's timeline `number`. Without a history file it has no ancestors: a promotion writes one.
    fn history(&self, number: u32) -> Result<Timeline, Error> {
        let file = self.directory.history_files().into_iter().find(|file| file.0 == number);
        let text = file.map(|(_, path)| fs::read(&path).map_err(failed("read", &path)));
        let ancestors = parse_history(&text.transpose()?.unwrap_or_default())?;
        Ok(Timeline { number, ancestors, ..self.end.timeline.clone() })
    }

    /// Compares the record at `start` on the timeline `number`. `None` if the standby or the log no longer has it.
    fn record(&self, own: &Timeline, number: u32, start: u64) -> Result<Option<Origin>, Error> {
        let system = &own.system;
        let (in_page, offset) = (start % system.page_bytes, start % system.segment_bytes);
        let has_header = in_page == 0 || in_page + RECORD_START > system.page_bytes;
        let length = RECORD_START + if has_header { PAGE_HEADER } else { 0 };
        let length = length.min(system.segment_bytes - offset);
        let path = self.directory.path().join("pg_wal").join(own.segment_file(start));
        let mut found = vec![0; length as usize];
        match File::open(&path).and_then(|file| file.read_exact_at(&mut found, offset)) {
            Err(error) if error.kind() == NotFound => return Ok(None),
            read => read.map_err(failed("read", &path))?,
        }
        // A restored standby has not received it yet.
        if found.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        if number == self.end.timeline.number && start + length > self.end.complete {
            return Ok(Some(Origin::Unknown));
        }
        let timeline = self.end.timeline.up_to(number);
        let logged = segment::read_part(&self.log, self.tail, &timeline, (start, found.len()))?;
        Ok(logged.map(|logged| if logged == found { Origin::Cluster } else { Origin::Own(number) }))
    }
}
