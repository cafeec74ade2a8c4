//! Maintains the log's files outside the log's thread, so no COMMIT waits for it. Writes indexes, keeps the disk
//! reserve, warns of a filling disk, and deletes the segments that `retention` selects.

use std::path::Path;
use std::time::{Duration, SystemTime};

use plimsoll_node::cluster::causes;
use plimsoll_node::config::{Keep, Spool};
use plimsoll_node::explain::{Code, Coded, of_log};
use plimsoll_node::poll;
use plimsoll_replication::log::commit_mark::CommitMark;
use plimsoll_replication::log::reserve::Reserve;
use plimsoll_replication::report::{Consumer, LinkState, MemberRole};
use tokio_util::sync::CancellationToken;
use wal::{LogReader, Lsn};

use super::held::Held;
use super::retention::{self, Decision, Facts, Holder, Kind, Sealed};
use super::{StorageParts, spool};
use crate::state::Topic;

/// The interval between rounds. On most disks a segment takes longer to fill, and a quarter of a second to read.
const EVERY: Duration = Duration::from_secs(1);
/// For a spool, whose capture may be waiting for the space.
const SPOOL_EVERY: Duration = Duration::from_millis(100);
/// Each start begins a segment. A spool this small is kept whole, so that `--from` can repeat a short run.
const SPOOL_KEPT_BYTES: u64 = 1 << 20;

/// What retention must ask the engine, which alone understands the records.
pub(crate) trait LogUser {
    /// Adds the records that the local server or the change feed will read again.
    fn add_holders(&mut self, facts: &mut Facts) -> impl Future<Output = Result<(), Coded>> + Send;

    /// Calls `remove`, and saves what must stay known of the records up to `through`. May block.
    fn preserve<T>(
        log: &LogReader,
        through: Lsn,
        remove: impl FnOnce() -> Result<T, wal::Error>,
    ) -> Result<T, wal::Error>;
}

/// Until stopped, writes the missing indexes of sealed segments, one at a time, and deletes expired segments.
pub(crate) async fn keep(parts: StorageParts, mut user: impl LogUser, stop: CancellationToken) {
    let is_spool = parts.config.spool.is_some();
    let mut due = poll::interval(if is_spool { SPOOL_EVERY } else { EVERY });
    // A spool's segments are gone before an index would pay.
    let indexes = usize::from(!is_spool);
    let mut reported = None;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = due.tick() => {}
        }
        let done = async {
            let (files, folder) = (recovery_files(&parts), parts.config.data_dir.clone());
            let reader = parts.log.reader().clone();
            // A missing index only costs time: `find` then reads the segment.
            let work =
                move || prepare_for_full_disk(files, &folder).and(reader.index_sealed(indexes));
            blocking(work).await.and(trim(&parts, &mut user).await)
        };
        let failed = tokio::select! {
            () = stop.cancelled() => return,
            done = done => done.err(),
        };
        // Report each reason once, since this is retried in every round.
        if let Some(failed) = failed.as_ref().filter(|_| reported != failed) {
            tracing::warn!(code = %failed.code, error = failed.text, "log maintenance failed; retrying");
        }
        reported = failed;
    }
}

fn recovery_files(parts: &StorageParts) -> (Reserve, CommitMark) {
    let folder = &parts.config.data_dir;
    (Reserve::new(folder, parts.config.segment_bytes), CommitMark::new(parts.log.clone(), folder))
}

/// Keeps what a member needs to delete segments from a full disk, also where no retention is configured yet.
fn prepare_for_full_disk(
    (reserve, mark): (Reserve, CommitMark),
    folder: &Path,
) -> Result<(), wal::Error> {
    if let Err(error) = reserve.adjust(wal::free_bytes(folder)?) {
        tracing::debug!(%error, "the disk reserve could not be resized");
    }
    mark.advance()
}

/// Runs file operations on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, wal::Error> + Send + 'static,
) -> Result<T, Coded> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done.map_err(|error| Coded::new(of_log(&error), causes(&error))),
        Err(error) => Err(Coded::new(Code::DEFECT, error.to_string())),
    }
}

async fn trim<U: LogUser>(parts: &StorageParts, user: &mut U) -> Result<(), Coded> {
    let (mut limits, segment_bytes) = (parts.config.keep, parts.config.segment_bytes);
    let has_reader = |_: &&Spool| spool::has_reader(&parts.config, parts.view.borrow().as_ref());
    let spool = parts.config.spool.as_ref().filter(has_reader);
    if spool.is_some() {
        // Then no segment's age is read.
        limits = Keep::default();
    }
    let no_room = parts.log.progress().borrow().no_room;
    if no_room {
        // A smaller `keep_free` would be met while no new segment fits.
        limits.free = limits.free.map(|free| free.max(2 * segment_bytes));
    }
    let (reserve, mark) = recovery_files(parts);
    let (reader, known) = (parts.log.reader().clone(), mark.clone());
    let whole_files = retention::deletes_whole_files(&parts.config) && !no_room;
    let in_use = *parts.shared.file_in_use.borrow();
    let (mut facts, committed) = blocking(move || {
        read_facts(&reader, limits, whole_files, in_use).map(|facts| (facts, known.committed()))
    })
    .await?;
    if let Some(free) = facts.free {
        metrics::gauge!(plimsoll_node::metrics::LOG_DISK_FREE).set(free as f64);
    }
    retention::cut_files_if_short(&mut facts, segment_bytes);
    facts.holders = holders(parts, committed);
    if let Some(spool) = spool {
        keep_only_for_reader(parts, spool, &mut facts);
    }
    // Asks the server only where it matters.
    if retention::decide(&facts).remove > 0 {
        user.add_holders(&mut facts).await?;
    }
    let decision = retention::decide(&facts);
    // A spool's capture waits in time, and has its own alarm.
    let is_filling =
        parts.config.spool.is_none() && retention::is_filling(&facts, &decision, segment_bytes);
    publish(parts, &decision, is_filling);
    let Some(last) = decision.remove.checked_sub(1).and_then(|index| facts.sealed.get(index))
    else {
        return Ok(());
    };
    let through = last.last;
    let log = parts.log.reader().clone();
    let remove = move || {
        let removal = match mark.remove_before(through.next()) {
            Err(wal::Error::Full { .. }) if reserve.spend() => {
                mark.remove_before(through.next())?
            }
            removal => removal?,
        };
        let (segments, bytes) = (removal.segments(), removal.bytes());
        removal.finish()?;
        Ok((segments, bytes))
    };
    let (segments, bytes) = blocking(move || U::preserve(&log, through, remove)).await?;
    tracing::info!(segments, bytes, %through, "old segments removed");
    Ok(())
}

/// Reads the log's state from its files. If binlog files are deleted whole, the one `in_use` is kept, as a server
/// would.
fn read_facts(
    reader: &LogReader,
    limits: Keep,
    whole_files: bool,
    in_use: Option<Lsn>,
) -> Result<Facts, wal::Error> {
    let mut sealed = Vec::new();
    let mut newest_bytes = 0;
    let segments = reader.segments_in_memory();
    for (index, segment) in segments.iter().enumerate() {
        match segment.last_lsn.filter(|_| index + 1 < segments.len()) {
            Some(last) => {
                // An unlimited log may have very many files, whose age decides nothing.
                let is_limited = limits != Keep::default();
                let age = if is_limited { age(&segment.path) } else { Duration::ZERO };
                let next = (is_limited && whole_files).then(|| reader.segment_start(last.next()));
                let context =
                    next.flatten().filter(|next| !next.starts_epoch).and_then(|next| next.context);
                let open_file = context.map(|context| context.format_lsn);
                let in_use = in_use.filter(|file| whole_files && *file <= last);
                let open_file = open_file.into_iter().chain(in_use).min();
                sealed.push(Sealed { last, bytes: segment.bytes, age, open_file });
            }
            None => newest_bytes = segment.bytes,
        }
    }
    let free = wal::free_bytes(reader.dir()).ok();
    let first = reader.first_lsn();
    Ok(Facts { first, sealed, newest_bytes, limits, holders: Vec::new(), free })
}

/// The time since the last write. If the clock was set back, the file seems younger and is kept longer.
fn age(path: &Path) -> Duration {
    let written = std::fs::metadata(path).and_then(|file| file.modified()).ok();
    let age = written.and_then(|written| SystemTime::now().duration_since(written).ok());
    age.unwrap_or_default()
}

/// The holders that this process knows of locally, each with the first record that it needs.
fn holders(parts: &StorageParts, committed: Option<Lsn>) -> Vec<Holder> {
    let me = parts.config.name.to_string();
    let mut holders = vec![Holder { kind: Kind::Visible, name: me.clone(), lsn: committed }];
    if parts.shared.now().role == MemberRole::Replica {
        let needs = *parts.shared.applier_needs.borrow();
        let applied = needs.or(parts.applied.now().map(|(lsn, _)| lsn.next()));
        holders.push(Holder { kind: Kind::Applier, name: me, lsn: applied });
    }
    holders.extend(members(parts));
    holders.extend(consumers(parts));
    match &parts.archived {
        Some(archived) => retention::with_archive(holders, archived.through()),
        None => holders,
    }
}

/// Replaces a spool's limits with the position of its reader. The record there stays, so that its token is found.
fn keep_only_for_reader(parts: &StorageParts, spool: &Spool, facts: &mut Facts) {
    facts.limits = Keep { bytes: Some(SPOOL_KEPT_BYTES), ..Keep::default() };
    let holder = |lsn| Holder { kind: Kind::Applier, name: parts.config.name.to_string(), lsn };
    let position = spool::position(&parts.config, &parts.shared, parts.view.borrow().as_ref());
    facts.holders.push(holder(position));
    // The task that holds this may be waiting for capture. It tries again if it loses the records.
    if facts.free.is_none_or(|free| free >= spool.leave_free) {
        let reads_from = parts.shared.reads_from.borrow().upgrade();
        facts.holders.extend(reads_from.map(|lsn| holder(Some(*lsn))));
    }
}

/// The other members, connected to the coordinator or not. If the coordinator is unreachable their positions are
/// stale, which only keeps more records.
fn members(parts: &StorageParts) -> Vec<Holder> {
    let unknown = |name: &str| Holder { kind: Kind::Member, name: name.to_owned(), lsn: None };
    let view = parts.view.borrow();
    let Some(view) = view.as_ref() else {
        return vec![unknown("all")];
    };
    let registered = matches!(parts.link.state(), LinkState::Registered { .. });
    let others = view.members.iter().filter(|member| member.member != parts.config.name);
    let holder = |member: &plimsoll_replication::report::MemberView| Holder {
        kind: Kind::Member,
        name: member.member.to_string(),
        // A view from before the coordinator was lost may name a log folder that was replaced since.
        lsn: member.reached.filter(|_| registered).map(Lsn::next),
    };
    others.map(holder).collect()
}

/// Named consumers, whichever member they read from: their next request may come to this one.
fn consumers(parts: &StorageParts) -> Vec<Holder> {
    let view = parts.view.borrow();
    let known = view.iter().flat_map(|view| &view.consumers);
    let holder = |consumer: &Consumer| Holder {
        kind: Kind::Consumer,
        name: consumer.name.to_string(),
        lsn: Some(consumer.needs()),
    };
    known.map(holder).collect()
}

/// Publishes the result in status, metrics and alarms.
fn publish(parts: &StorageParts, decision: &Decision, filling: bool) {
    *parts.held.lock() = Held {
        held_by: decision.held_by.clone(),
        held_bytes: decision.held_bytes,
        held_seconds: decision.held_age.as_secs(),
    };
    let name = |holder: &Holder| holder.name.clone();
    if !decision.given_up.is_empty() {
        let names: Vec<String> = decision.given_up.iter().map(name).collect();
        tracing::error!(code = %Code::LOG_DISK_LOW, names = names.join(", "),
            "the log's disk is nearly full: deleting records that are still needed");
    }
    let alarm = decision.too_full.then(|| {
        let names: Vec<String> = decision.held_by.iter().map(name).collect();
        let text = format!(
            "less than agent.keep_free is free on the log's disk, and no more segments can be \
             deleted (held by {}): free some space",
            if names.is_empty() { "its newest segment".to_owned() } else { names.join(", ") }
        );
        Coded::new(Code::LOG_DISK_LOW, text)
    });
    let warning = filling.then(|| {
        let text = "the log's disk is filling up, and COMMITs wait once too few members have space: add space, or \
                    bound the log with agent.keep_bytes and agent.keep_free";
        Coded::new(Code::LOG_DISK_FILLING, text)
    });
    parts.shared.alarm(Topic::Room, alarm.or(warning));
}
