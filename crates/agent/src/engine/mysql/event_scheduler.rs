//! Moves the event scheduler with the source role.
//!
//! The operator decides at the source whether it runs. The agent reports that, the coordinator stores it, and the
//! next source starts its own scheduler only then: a failover must not wake events that were dormant.
//! A file in the data directory has the same for `plimsoll release`, which cannot ask the cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use plimsoll_mysql::server::{self, Session, Variables, scheduled_events};
use plimsoll_mysql_backend::apply::{self, Role};
use plimsoll_node::Error;
use plimsoll_node::blocking::blocking;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;
use plimsoll_replication::report::Handle;
use wal::Disk;

use crate::engine::mysql::session::CONNECT;
use crate::state::Shared;

const FILE: &str = "event-scheduler.json";
/// Exists from before a promoted server's checkpoint says "source" until its events are enabled.
const PENDING_FILE: &str = "events-pending";
/// Each takes milliseconds to enable. If there are more, writes do not wait for them.
const EVENTS_BEFORE_WRITES: usize = 16;

/// Whether the scheduler ran when this member's server was last seen as a writable source.
pub fn scheduler_ran(data_dir: &Path) -> Option<bool> {
    serde_json::from_slice(&std::fs::read(data_dir.join(FILE)).ok()?).ok()
}

/// Writes each change of the agent's state to the file.
pub(crate) async fn save_changes(shared: Shared, data_dir: PathBuf) {
    let (mut state, mut saved) = (shared.watch(), None);
    loop {
        let changed =
            state.wait_for(|now| now.in_role.event_scheduler.is_some_and(|on| Some(on) != saved));
        let Ok(Some(on)) = changed.await.map(|now| now.in_role.event_scheduler) else { return };
        saved = Some(on);
        let path = data_dir.join(FILE);
        let write = move || Disk::system().replace(&path, on.to_string().as_bytes());
        if let Ok(Err(error)) = blocking(write).await {
            tracing::info!(error = causes(&error), "cannot save the event scheduler's state");
        }
    }
}

/// Whether the operator wants the scheduler to run. At a read-only source that is not known.
pub(crate) fn wanted(sample: &Variables) -> Option<bool> {
    (!sample.is_on("read_only")).then(|| sample.is_on("event_scheduler"))
}

/// Before the checkpoint says "source": enables a promoted replica's events, or leaves them to [`enable_pending`].
pub(crate) async fn take_over(session: &mut Session, data_dir: &Path) -> Result<(), Error> {
    let role = apply::read_checkpoint(session).await?.map(|found| found.role);
    if role != Some(Role::Replica) {
        return Ok(());
    }
    match scheduled_events::count_suspended(session).await? {
        0 => {}
        1..=EVENTS_BEFORE_WRITES => scheduled_events::resume(session).await?,
        _ => {
            let stored = Disk::system().replace(&data_dir.join(PENDING_FILE), b"");
            stored.map_err(plimsoll_replication::log::Error::Log)?;
        }
    }
    Ok(())
}

/// At a writable source: enables the events that its promotion has left, also before a restart of the agent.
pub(crate) async fn enable_pending(server: &ServerConfig, data_dir: &Path) {
    let pending = data_dir.join(PENDING_FILE);
    while pending.exists() {
        let enabled = async {
            scheduled_events::resume(&mut Session::open(server, CONNECT).await?).await?;
            anyhow::Ok(std::fs::remove_file(&pending)?)
        };
        if let Err(error) = Box::pin(enabled).await {
            tracing::info!(error = format!("{error:#}"), "cannot enable the scheduled events yet");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Makes the source writable, then starts its scheduler if that ran at the last writable source.
pub(crate) async fn make_writable(
    shared: &Shared,
    link: &Handle,
    session: &mut Session,
) -> Result<(), server::Error> {
    let ran = shared.now().in_role.event_scheduler.or(link.controls().event_scheduler);
    let starts = ran == Some(true) && server::is_read_only(session).await?;
    server::set_read_only(session, false).await?;
    if starts {
        switch(session, true).await;
    }
    Ok(())
}

/// Starts or stops the scheduler. A failure must not hold up a change of source.
pub(crate) async fn switch(session: &mut Session, on: bool) {
    if let Err(error) = scheduled_events::set_scheduler(session, on).await {
        tracing::warn!(code = %Code::SCHEDULED_EVENTS, on, error = causes(&error), "cannot switch the event scheduler");
    }
}
