//! Scans the log for corruption, and repairs it from another member or the archive.
//!
//! Tasks that serve, ship or apply records also report the corruption that they find. A corrupt segment is rewritten
//! from an intact copy, with an alarm until then. A log that cannot be opened is not handled here: the agent does not
//! start until `replacement` or `plimsoll log repair` has acted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{MemberAddress, causes};
use plimsoll_node::explain::{Code, Coded, of_log};
use plimsoll_node::metrics as names;
use plimsoll_replication::report::MemberView;
use plimsoll_replication::{log, ship};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use wal::{Lsn, RepairedSegment};

use super::StorageParts;
use crate::state::Topic;

/// An agent may be starting after a machine crash, so the first scan comes soon, but not before it serves.
const FIRST: Duration = Duration::from_secs(5);

/// Disks corrupt data over years. With rarer scans, two members could lose the same records.
const EVERY: Duration = Duration::from_secs(24 * 3600);

/// The pause after each segment, as a multiple of its read time: at most a tenth of a core.
const REST: u32 = 9;

/// Between attempts to find a member that has the records.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// How many corrupt segments may be queued before the scan waits.
const FOUND: usize = 16;

/// A corrupt segment's file, and what is wrong with it.
type Found = (String, String);

/// Scans all segments periodically, and at once when corruption is reported. Repairs what it finds.
pub(crate) async fn run(parts: StorageParts, stop: CancellationToken) {
    let (found, to_repair) = mpsc::channel(FOUND);
    let both = async { tokio::join!(read(&parts, &found), repair(&parts, to_repair)) };
    stop.run_until_cancelled(both).await;
}

async fn read(parts: &StorageParts, found: &mpsc::Sender<Found>) {
    let mut wait = FIRST;
    loop {
        tokio::select! {
            // A spool's reader checks each frame soon, and no other log could repair it.
            () = tokio::time::sleep(wait), if parts.config.spool.is_none() => {}
            () = parts.shared.damage() => {}
        }
        wait = EVERY;
        for segment in parts.log.reader().segments_in_memory() {
            let began = Instant::now();
            match check(parts, segment.base_lsn).await {
                Ok(()) => {}
                Err(wal::Error::Damaged { segment: file, offset, fault }) => {
                    let what = format!("{file} is damaged at offset {offset}: {fault}");
                    if found.send((file, what)).await.is_err() {
                        return;
                    }
                }
                Err(error) => {
                    tracing::warn!(code = %of_log(&error), error = causes(&error), "cannot check the log");
                }
            }
            tokio::time::sleep(began.elapsed() * REST).await;
        }
    }
}

async fn check(parts: &StorageParts, base: Lsn) -> Result<(), wal::Error> {
    let reader = parts.log.reader().clone();
    // The runtime reports a panic of that task.
    spawn_blocking(move || reader.check(base)).await.unwrap_or(Ok(()))
}

/// Retries each corrupt segment until a member has its records, or log recovery has truncated them. A segment that no
/// member can supply does not delay the others.
async fn repair(parts: &StorageParts, mut found: mpsc::Receiver<Found>) {
    let mut damaged = BTreeMap::new();
    let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        tokio::select! {
            one = found.recv() => {
                let Some((file, what)) = one else { return };
                damaged.insert(file, what);
                pause.reset();
            }
            () = pause.wait(), if !damaged.is_empty() => {}
        }
        let mut left = Vec::new();
        for (file, what) in damaged.clone() {
            if !parts.shared.now().alarms.contains_key(&Topic::Log) {
                alarm(parts, &format!("{what}; fetching its records from another member"));
            }
            match attempt(parts, &file).await {
                Ok(None) => {
                    damaged.remove(&file);
                    applier_goes_on(parts);
                }
                Ok(Some(reasons)) => {
                    left.push(format!(
                        "{what}; no other copy of its records is available ({reasons})"
                    ));
                }
                // The log has stopped, and reports the reason itself.
                Err(_) => return,
            }
        }
        match left.is_empty() {
            true => parts.shared.alarm(Topic::Log, None),
            false => alarm(parts, &left.join("; ")),
        }
    }
}

fn alarm(parts: &StorageParts, text: &str) {
    parts.shared.alarm(Topic::Log, Some(Coded::new(Code::LOG_DAMAGED, text)));
}

/// Asks each member once, and then the archive. `None` if the segment is repaired or deleted; otherwise the reason.
async fn attempt(parts: &StorageParts, file: &str) -> Result<Option<String>, log::Error> {
    let Some(damage) = parts.log.damage(file.to_owned()).await? else { return Ok(None) };
    let mut reasons = Vec::new();
    for member in others(parts) {
        match ship::repair::fetch(&member, &parts.identity, damage.clone()).await {
            Ok(repaired) => return install(parts, file, member.member.as_str(), repaired).await,
            Err(error) => reasons.push(format!("{}: {}", member.member, causes(&error))),
        }
    }
    if let Some(archived) = &parts.archived {
        match archived.archive.repair(damage).await {
            Ok(repaired) => return install(parts, file, "the archive", repaired).await,
            Err(error) => reasons.push(causes(&error)),
        }
    }
    Ok(Some(reasons.join("; ")))
}

async fn install(
    parts: &StorageParts,
    file: &str,
    from: &str,
    repaired: RepairedSegment,
) -> Result<Option<String>, log::Error> {
    if parts.log.repair(repaired).await? {
        metrics::counter!(names::LOG_MENDED).increment(1);
        tracing::info!(segment = file, from, "segment repaired");
    }
    Ok(None)
}

fn others(parts: &StorageParts) -> Vec<MemberAddress> {
    let view = parts.view.borrow();
    let members = view.iter().flat_map(|view| &view.members);
    let others = members.filter(|member| member.member != parts.config.name);
    others.map(MemberView::address).collect()
}

/// Restarts an applier that stopped at the corruption.
fn applier_goes_on(parts: &StorageParts) {
    let state = parts.shared.now();
    let applier = state.alarms.get(&Topic::Applier);
    if applier.is_some_and(|alarm| alarm.code == Code::LOG_DAMAGED) {
        parts.restart_applier.notify_one();
    }
}
