//! A member's MySQL or MariaDB server, and the change feed of their log.
//!
//! `source` and `replica` are the roles. `capture` reads the binlog, `semi_sync` makes COMMITs wait for the quorum, and
//! `health` detects failures. `rejoin` and `native` bring a server into or out of the cluster, `eligibility`
//! checks its data, and `seed` fills it from another member's `snapshot`. `durability` relaxes its flushes. Periodic checks share the `monitor`.
//! `feed` serves the log as changes, and `binlog_server` to native replicas and CDC tools.

mod accounts;
pub(crate) mod applier;
mod applier_thread;
pub(crate) mod binlog_server;
mod busy_tables;
pub(crate) mod capture;
pub(crate) mod definitions;
mod durability;
pub(crate) mod eligibility;
pub(crate) mod event_scheduler;
pub(crate) mod feed;
mod file_sync;
mod flushed_run;
pub(crate) mod health;
pub(crate) mod http;
pub(crate) mod inquiries;
mod lock_wait;
pub(crate) mod locks;
mod monitor;
pub(crate) mod native;
pub(crate) mod parts;
mod questions;
mod queued_ddl;
pub(crate) mod rejoin;
pub(crate) mod replica;
mod replica_binlog;
pub(crate) mod seed;
pub(crate) mod semi_sync;
pub(crate) mod session;
pub(crate) mod snapshot;
pub(crate) mod source;
mod startup;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::parts::MysqlParts;

/// Loads the stored state, and starts the tasks that run in every role.
pub(super) async fn start_tasks(
    parts: &MysqlParts,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    parts.rejoin.discarded.load().await?;
    rejoin::saved_tail::restore_alarm(&parts.rejoin).await?;
    let noting = rejoin::source_marker::SourceMarker::note_resets(
        parts.config.clone(),
        parts.shared.clone(),
    );
    tasks.spawn(stop.clone().run_until_cancelled_owned(noting));
    start_reading_tasks(parts, tasks, stop);
    eligibility::checker::start(&parts.eligibility(), tasks, stop)?;
    tasks.spawn(rejoin::commit_watch::run(parts.rejoin.clone(), stop.clone()));
    let readers = rejoin::binlog_readers::watch(parts.rejoin.clone());
    tasks.spawn(stop.clone().run_until_cancelled_owned(readers));
    let scheduler =
        event_scheduler::save_changes(parts.shared.clone(), parts.config.data_dir.clone());
    tokio::spawn(stop.clone().run_until_cancelled_owned(scheduler));
    if let Some(server) = parts.config.server() {
        tasks.spawn(durability::run(parts.clone(), server.clone(), stop.clone()));
    }
    tasks.spawn(health::source_probe::run(parts.health(), stop.clone()));
    Ok(())
}

/// Those of them that an external source needs too.
pub(super) fn start_reading_tasks(
    parts: &MysqlParts,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) {
    binlog_server::start(parts, stop);
    tasks.spawn(health::filters::watch(parts.health(), parts.monitor.clone(), stop.clone()));
}
