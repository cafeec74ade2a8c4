//! Migrates a state directory of `plimsoll mirror` 0.3.0, in which the target has a log and a vote of its own.
//!
//! The target's log may begin earlier, and either may end later. Each step is durable, and is skipped once it is done.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use anyhow::Context;
use plimsoll_coordinator::store::EmbeddedStore;
use plimsoll_replication::log::history::last_common;
use wal::{Disk, Error, Incarnation, Log, LogOptions, LogReader, Lsn};

use crate::setup::host::files::Layout;

const LOG: &str = "log";
/// The log that is being deleted.
const DISCARDED: &str = "log.old";
/// What only an agent with a log needs.
const OTHER_FILES: [&str; 3] = ["reserve", "committed.json", "timestamp.state"];
const SEGMENT_BYTES: u64 = 8 << 20;

/// Leaves the records of both logs in the source's, and makes the source the only member. No agent may run.
pub(super) fn remove(source: &Layout, target: &Layout) -> anyhow::Result<()> {
    let store = EmbeddedStore::open(&source.coordinator_dir())?;
    if store.members()? > 1 {
        let failed = || format!("cannot join the log in {}", target.agent_dir().display());
        store.keep_only_source(keep_one_log(source, target).with_context(failed)?)?;
    }
    Ok(())
}

/// Returns its incarnation, if there is one.
fn keep_one_log(source: &Layout, target: &Layout) -> anyhow::Result<Option<Incarnation>> {
    let (own, second) = (source.agent_dir().join(LOG), target.agent_dir().join(LOG));
    let discarded = target.agent_dir().join(DISCARDED);
    // First, because the disk may be full.
    for name in OTHER_FILES {
        unless_missing(fs::remove_file(target.agent_dir().join(name)))?;
    }
    unless_missing(fs::remove_dir_all(&discarded))?;
    if second.try_exists()? {
        if join(&own, &second)? == Kept::Target {
            Disk::system().create_folders(&source.agent_dir())?;
            unless_missing(rename(&own, &discarded))?;
            rename(&second, &own)?;
        } else {
            rename(&second, &discarded)?;
        }
        unless_missing(fs::remove_dir_all(&discarded))?;
    }
    Ok(if_whole(LogReader::open(&own))?.map(|log| log.incarnation()))
}

#[derive(PartialEq)]
enum Kept {
    Source,
    Target,
}

/// Continues the log that begins earlier with the other's records. If some between them are in neither, the later log is
/// kept, and the applier copies the tables again.
fn join(source: &Path, target: &Path) -> Result<Kept, Error> {
    let open = |dir: &Path| if_whole(Log::open(dir, LogOptions { segment_bytes: SEGMENT_BYTES }));
    let (source, target) = match (open(source)?, open(target)?) {
        (Some(source), Some(target)) => (source, target),
        (None, Some(_)) => return Ok(Kept::Target),
        (_, None) => return Ok(Kept::Source),
    };
    let first = |log: &Log| {
        log.reader().first_lsn().unwrap_or_else(|| Lsn::after(log.tail().map(|tail| tail.lsn)))
    };
    let mut logs = [(Kept::Source, source), (Kept::Target, target)];
    logs.sort_by_key(|(_, log)| first(log));
    let [(earlier, mut base), (later, other)] = logs;
    Ok(if if_whole(extend(&mut base, &other))?.is_some() { earlier } else { later })
}

/// As in an adoption, the log with the higher last record has the right history (I7).
fn extend(log: &mut Log, other: &Log) -> Result<(), Error> {
    let Some(end) = other.tail().filter(|end| Some(*end) > log.tail()) else { return Ok(()) };
    let common = last_common(&log.epochs(), &other.epochs()).map(|point| point.lsn);
    let mut cursor = other.reader().cursor(Lsn::after(common))?;
    log.truncate_after(common)?;
    while let Some(frame) = cursor.next_frame(end.lsn)? {
        log.append(&frame)?;
    }
    log.sync()
}

/// `None` if records are missing or corrupt.
fn if_whole<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::NotALog(_) | Error::Gone { .. } | Error::Damaged { .. }) => Ok(None),
        result => result.map(Some),
    }
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    [to, from].into_iter().filter_map(Path::parent).try_for_each(|dir| File::open(dir)?.sync_all())
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
