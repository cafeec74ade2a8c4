//! Uploads this member's sealed, committed segments to the archive, in the background and at low priority.
//!
//! `retention` relies on the LSN up to which the log is known to be archived. Any member may upload. The first in
//! line does so at once, and each later one waits longer. The source is last, since its machine is the busiest. So
//! the next member replaces a failed one without coordination, and duplicate uploads are harmless (`archive`). A
//! failure raises an alarm and is retried. No COMMIT waits for an upload.

use std::time::{Duration, Instant};

use plimsoll_node::Error;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{LogFormat, MemberName, causes};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::archive::{
    Catalog, Due, LEVEL, OBJECT_RAW_BYTES, due_in, proven, reached,
};
use plimsoll_replication::report::View;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::StorageParts;
use super::archived::Archived;
use super::recompression::{lower_thread_priority, paced, sleep};
use crate::state::Topic;

/// How often to check for sealed segments. This needs no request to the archive.
const EVERY: Duration = Duration::from_secs(1);
/// How often a member that is not first in line checks for others' uploads. Each check is a request.
const WAITING: Duration = Duration::from_secs(5);
/// How much longer each next member waits.
const TURN: Duration = Duration::from_secs(60);
/// How often the whole archive is listed, so that objects deleted by mistake are uploaded again.
const FULL_LISTING_INTERVAL: Duration = Duration::from_secs(3600);
/// Between attempts.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Starts the uploader in `tasks`, if an archive is configured.
pub(crate) fn start(parts: &StorageParts, tasks: &TaskTracker, stop: &CancellationToken) {
    let Some(archived) = parts.archived.clone() else { return };
    let (parts, stop) = (parts.clone(), stop.clone());
    // Ends with the process, like the recompression thread.
    tasks.spawn_blocking(move || {
        lower_thread_priority();
        let runtime = Handle::current();
        let (catalog, listed_at, noted, since) = (Catalog::default(), None, 0, None);
        Uploading { parts, archived, stop, runtime, catalog, listed_at, noted, since }.run();
    });
}

struct Uploading {
    parts: StorageParts,
    archived: Archived,
    stop: CancellationToken,
    runtime: Handle,
    catalog: Catalog,
    /// When the whole archive was last listed.
    listed_at: Option<Instant>,
    /// How many archive objects the manifest lists.
    noted: usize,
    /// Since when a segment has been waiting for any member to upload it.
    since: Option<Instant>,
}

/// The outcome of a round.
enum Round {
    /// Everything that is due is archived.
    Done,
    /// It is another member's turn.
    Waiting,
    /// The agent stops.
    Stopped,
}

impl Uploading {
    fn run(mut self) {
        let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut wait = EVERY;
        while sleep(wait, &self.stop) {
            let alarm = match self.round() {
                Ok(Round::Stopped) => return,
                Ok(Round::Done) => {
                    wait = EVERY;
                    None
                }
                Ok(Round::Waiting) => {
                    wait = WAITING;
                    None
                }
                // A segment was deleted, or truncated by log recovery, while it was read. The next round sees that.
                Err(error)
                    if let Some(wal::Error::Gone { .. } | wal::Error::Cut(_)) = error.cause() =>
                {
                    continue;
                }
                Err(error) => {
                    wait = pause.pause();
                    let text = format!("the log cannot be archived: {}", causes(&error));
                    Some(Coded::new(error.code(), text))
                }
            };
            if alarm.is_none() {
                pause.reset();
            }
            self.parts.shared.alarm(Topic::Archive, alarm);
        }
    }

    /// Brings the archive up to date, as far as it is this member's turn.
    fn round(&mut self) -> Result<Round, Error> {
        let format = self.parts.view.borrow().as_ref().map(|view| view.log_format);
        if format < Some(LogFormat::ZSTD) {
            return Ok(Round::Done);
        }
        if self.listed_at.is_none_or(|listed_at| listed_at.elapsed() > FULL_LISTING_INTERVAL) {
            let archive = self.archived.archive.clone();
            let Some(catalog) = self.wait_for(archive.list_all())? else {
                return Ok(Round::Stopped);
            };
            self.listed_at = Some(Instant::now());
            self.catalog = catalog;
        }
        self.prove()?;
        while self.due().is_some() {
            let (archive, before) = (self.archived.archive.clone(), self.catalog.last());
            let Some(catalog) = self.wait_for(archive.catalog())? else {
                return Ok(Round::Stopped);
            };
            if catalog.last() > before {
                // Another member is uploading.
                self.since = None;
            }
            self.catalog = catalog;
            self.prove()?;
            let Some(due) = self.due() else { break };
            let since = *self.since.get_or_insert_with(Instant::now);
            let view = self.parts.view.borrow().clone();
            let rank = view.map_or(0, |view| rank(&view, &self.parts.config.name));
            if since.elapsed() < TURN * rank {
                return Ok(Round::Waiting);
            }
            if !self.upload(due)? {
                return Ok(Round::Stopped);
            }
        }
        self.since = None;
        Ok(Round::Done)
    }

    /// `None` if the agent stops meanwhile.
    fn wait_for<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<Option<T>, Error> {
        self.runtime.block_on(self.stop.run_until_cancelled(work)).transpose()
    }

    fn due(&self) -> Option<Due> {
        let committed = self.parts.log.progress().borrow().visible;
        due_in(self.parts.log.reader(), &self.catalog, committed)
    }

    /// The part of the archive that matches this log.
    fn prove(&self) -> Result<(), Error> {
        let reader = self.parts.log.reader();
        // Uncommitted records may still be truncated. Until a shipper reports the commit point, the checksum decides.
        let written = reader.written().map(|written| written.lsn);
        let end = self.parts.log.progress().borrow().visible.or(written);
        if reached(reader, &self.catalog, end)
            .is_some_and(|label| Some(label.last.lsn) == self.archived.through())
        {
            return Ok(());
        }
        let proven = proven(reader, &self.archived.archive, &self.catalog, end);
        self.archived.reached(*proven.as_ref().unwrap_or(&None));
        proven.map(drop)
    }

    /// `false` if the agent stops meanwhile.
    fn upload(&mut self, due: Due) -> Result<bool, Error> {
        let reader = self.parts.log.reader();
        self.report_gap(due);
        let packed = reader.archive_object(
            due.first,
            due.through,
            OBJECT_RAW_BYTES,
            LEVEL,
            paced(&self.stop),
        )?;
        let Some(object) = packed else { return Ok(false) };
        let (archive, began) = (self.archived.archive.clone(), Instant::now());
        let Some(new) = self.wait_for(archive.put(&object))? else { return Ok(false) };
        let (label, bytes) = (object.label(), object.bytes().len());
        if new {
            tracing::info!(first = %label.first, last = %label.last.lsn, bytes, "archived");
        }
        self.catalog.extend([*label]);
        self.prove()?;
        let count = self.catalog.labels().len();
        if (count - self.noted.min(count)) * 100 > count {
            if self.wait_for(archive.note(&self.catalog))?.is_none() {
                return Ok(false);
            }
            self.noted = count;
        }
        // Use at most half of the link's bandwidth.
        Ok(sleep(began.elapsed(), &self.stop))
    }

    /// Records deleted here before they were uploaded are missing from the archive.
    fn report_gap(&self, due: Due) {
        if let Some(last) = self.catalog.last().filter(|last| last.next() < due.first) {
            tracing::warn!(code = %Code::ARCHIVE_GAP, last = %last, next = %due.first,
                "the archive has a gap: records were removed before they were archived");
        }
    }
}

/// How many members are in line before this one.
fn rank(view: &View, me: &MemberName) -> u32 {
    let is_source = |name: &MemberName| *name == view.source;
    let others = view.members.iter().map(|member| &member.member);
    let before = match is_source(me) {
        true => others.filter(|name| !is_source(name)).count(),
        false => others.filter(|name| !is_source(name)).take_while(|name| *name != me).count(),
    };
    u32::try_from(before).unwrap_or(u32::MAX)
}
