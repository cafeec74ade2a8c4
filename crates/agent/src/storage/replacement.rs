//! Replaces a log or a timestamp state that this member cannot use any more, under `agent.auto_repair` (I29).
//!
//! The agent writes a request and exits. Its next start moves the files aside and creates new ones, which the coordinator
//! admits. Only then are the old ones deleted.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::Context;
use plimsoll_node::cluster::{Voter, causes};
use plimsoll_node::config::AgentConfig;
use plimsoll_node::explain::{Code, Coded, of_log};
use plimsoll_node::poll;
use plimsoll_node::wire::Identity;
use plimsoll_replication::log;
use plimsoll_replication::report::View;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use wal::Disk;

use super::StorageParts;
use crate::inquiry::{Inquiry, SourceLog, ask_once};
use crate::replica::repair_limit;

const LOG: &str = "log";
const TIMESTAMPS: &str = "timestamp.state";
/// Lists what to move aside.
const REQUEST: &str = "replace-at-start";
/// An idle source commits a record each second.
const PERIOD: Duration = Duration::from_secs(2);
/// The source may be fetching the missing records from the archive.
const STALLED_AFTER: Duration = Duration::from_secs(30);

fn aside(data_dir: &Path, name: &str) -> PathBuf {
    data_dir.join(format!("{name}.replaced"))
}

fn remove(path: &Path) -> io::Result<()> {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}

/// Carries out the last process's request.
pub(crate) fn at_start(config: &AgentConfig) -> anyhow::Result<()> {
    let data_dir = &config.data_dir;
    let Ok(request) = fs::read_to_string(data_dir.join(REQUEST)) else { return Ok(()) };
    let work = || {
        let is_due = |name: &&str| config.auto_repair && request.lines().any(|one| one == *name);
        for name in [LOG, TIMESTAMPS].into_iter().filter(is_due) {
            let (path, old) = (data_dir.join(name), aside(data_dir, name));
            match (path.exists(), old.exists()) {
                (false, _) => {}
                // The first replacement was never admitted.
                (true, true) => remove(&path)?,
                (true, false) => fs::rename(path, old)?,
            }
        }
        fs::File::open(data_dir)?.sync_all()
    };
    // A request that has failed must not stop every later start.
    let moved = work();
    let ended =
        fs::remove_file(data_dir.join(REQUEST)).and_then(|()| fs::File::open(data_dir)?.sync_all());
    let text = || format!("cannot move the unusable files in {} aside", data_dir.display());
    moved.and(ended).with_context(|| Coded::new(Code::LOG_IO, text()))
}

/// What is corrupt, if that is why the agent cannot start.
fn corrupt(error: &anyhow::Error) -> Option<&'static str> {
    error.chain().find_map(|cause| {
        if cause.downcast_ref().map(plimsoll_node::Error::code) == Some(Code::TIMESTAMP_STATE) {
            return Some(TIMESTAMPS);
        }
        let code =
            cause.downcast_ref().map(of_log).or(cause.downcast_ref().map(log::Error::code))?;
        [Code::LOG_DAMAGED, Code::PROMISE].contains(&code).then_some(LOG)
    })
}

/// Runs `start`, and requests a replacement if that fails because of corruption.
pub(crate) async fn if_corrupt<T>(
    config: &AgentConfig,
    identity: &Identity,
    last_view: impl FnOnce() -> Option<View>,
    start: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let error = match start.await {
        Ok(started) => return Ok(started),
        Err(error) => error,
    };
    let Some(name) = corrupt(&error).filter(|_| config.auto_repair) else { return Err(error) };
    let view = watch::channel(last_view()).1;
    let requested = match commits_without_us(config, identity, &view).await {
        Some(_) => request(config, &[name], "is corrupt"),
        None => Err("the others do not commit, or failover is paused".to_owned()),
    };
    if let Err(why_not) = requested {
        tracing::info!(why_not, "no automatic repair");
    }
    Err(error)
}

/// The source's answer, if it is committing. This member must be unable to help with that.
async fn commits_without_us(
    config: &AgentConfig,
    identity: &Identity,
    view: &watch::Receiver<Option<View>>,
) -> Option<SourceLog> {
    // The view may be old, so any member may be the source.
    let members = view.borrow().as_ref()?.members.clone();
    for other in members.iter().filter(|one| one.has_server && one.member != config.name) {
        let ask =
            || ask_once::<Option<SourceLog>>(view, identity, &other.member, Inquiry::SourceLog);
        let Some(Some(before)) = ask().await else { continue };
        sleep(PERIOD).await;
        let now =
            ask().await.flatten().filter(|now| now.committed > before.committed && !now.paused);
        if now.is_some() {
            return now;
        }
    }
    None
}

fn request(config: &AgentConfig, names: &[&str], why: &str) -> Result<(), String> {
    let cause = format!("{} {why}", names[0]);
    let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
    let log = config.data_dir.join(LOG);
    if names.contains(&LOG) && (log.is_symlink() || device(&log) != device(&config.data_dir)) {
        return Err(format!("{} is a link or a mount point", log.display()));
    }
    repair_limit::record(&config.data_dir, &cause)?;
    let written =
        Disk::system().replace(&config.data_dir.join(REQUEST), names.join("\n").as_bytes());
    written.map_err(|error| causes(&error))?;
    tracing::warn!(code = %Code::LOG_NEW, cause, "the agent restarts to replace its files");
    Ok(())
}

/// Returns when the agent must exit for a replacement.
pub(crate) async fn watch(parts: StorageParts) -> Coded {
    let (config, log) = (&parts.config, parts.log.reader());
    let own = Voter { member: config.name.clone(), incarnation: parts.log.incarnation() };
    let (mut last, mut since, mut voted) = (None, Instant::now(), false);
    loop {
        poll::pause(PERIOD).await;
        let Some(view) = parts.view.borrow().clone() else { continue };
        let is_shortened = view.shortened.contains(&own);
        let is_voter = view.config.iter().all(|config| config.voters.contains(&own));
        if is_voter && !is_shortened && !std::mem::replace(&mut voted, true) {
            let old = [LOG, TIMESTAMPS].map(|name| aside(&config.data_dir, name));
            // Leftover files only take space, until the next start.
            tokio::task::spawn_blocking(move || old.map(|path| remove(&path).ok()));
        }
        let end = log.written().map(|written| written.lsn);
        if std::mem::replace(&mut last, end) != end {
            since = Instant::now();
        }
        let is_stalled = end.is_some() && since.elapsed() > STALLED_AFTER;
        if !config.auto_repair || !(is_shortened || is_stalled) {
            continue;
        }
        let (names, why) = match commits_without_us(config, &parts.identity, &parts.view).await {
            // The timestamp state may have gone back with it, and must not issue anything twice (I10).
            Some(_) if is_shortened && has_other_timestamp_servers(&view) => {
                (&[LOG, TIMESTAMPS][..], "has lost flushed records")
            }
            Some(_) if is_shortened => (&[LOG][..], "has lost flushed records"),
            Some(source) if source.first > end => (&[LOG][..], "ends before the source's begins"),
            _ => continue,
        };
        if request(config, names, why).is_ok() {
            return Coded::new(
                Code::LOG_NEW,
                format!("the log {why}: start the agent again, which replaces it"),
            );
        }
    }
}

fn has_other_timestamp_servers(view: &View) -> bool {
    view.timestamps.in_force.as_ref().is_some_and(|all| all.servers.len() > 1)
}
