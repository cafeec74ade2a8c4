//! What the source's agent does between SIGTERM and its exit.
//!
//! A server that shuts down answers OK to waiting COMMITs: MySQL to all, MariaDB to some. So
//! the agent hands the source over if the host is shutting down, and keeps shipping if the server is. If
//! the server keeps running, the agent has the coordinator record that before it exits (I19).

use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_replication::report::{Commits, LinkState, MemberRole};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::SourceParts;
use crate::state::AgentState;

/// A server that was signalled together with the agent has closed its port by then.
const SIGNAL_SKEW: Duration = Duration::from_millis(500);
/// For an answer of the server, the coordinator or systemd.
const ANSWER: Duration = Duration::from_secs(2);
const HANDOVER: Duration = Duration::from_secs(10);
/// Within systemd's default stop timeout of 90 s.
const SERVER_SHUTDOWN: Duration = Duration::from_secs(60);

/// Cancels `stop` once the agent was told to stop and may exit. It keeps working until then.
pub(crate) async fn run(parts: SourceParts, told: CancellationToken, stop: CancellationToken) {
    let ready = async {
        told.cancelled().await;
        prepare(&parts).await;
    };
    stop.run_until_cancelled(ready).await;
    stop.cancel();
}

async fn prepare(parts: &SourceParts) {
    let protects = |state: &AgentState| state.commits == Some(Commits::Protected) && !state.gone;
    if !protects(&parts.shared.now()) {
        return;
    }
    if has_coordinator(parts) && host_is_shutting_down().await {
        tracing::info!("the host is shutting down: asking for a switchover");
        parts.link.details(|details| details.host_stopping = true);
        until(parts, HANDOVER, |state| !protects(state)).await;
        parts.link.details(|details| details.host_stopping = false);
    }
    // PostgreSQL reports no success to waiting COMMITs when it shuts down.
    let Some(server) = &parts.config.server else { return };
    until(parts, SIGNAL_SKEW, |state| !protects(state)).await;
    if protects(&parts.shared.now()) {
        match Session::connect(&server.connection, ANSWER).await {
            Err(server::Error::Connect { .. } | server::Error::Lost { .. }) => {
                tracing::info!("the server is shutting down: shipping until it is done");
                if !until(parts, SERVER_SHUTDOWN, |state| !state.shield.attached || state.gone)
                    .await
                {
                    return record_stop(parts).await;
                }
            }
            _ => return record_stop(parts).await,
        }
    }
    // The successor adopts from this log too, which leaves less to undo at rejoin.
    until(parts, ANSWER, |state| state.role != MemberRole::Source).await;
    tokio::time::sleep(SIGNAL_SKEW).await;
}

async fn until(parts: &SourceParts, within: Duration, done: impl Fn(&AgentState) -> bool) -> bool {
    timeout(within, parts.shared.watch().wait_for(done)).await.is_ok()
}

fn has_coordinator(parts: &SourceParts) -> bool {
    matches!(parts.link.state(), LinkState::Registered { .. })
}

/// False on a host without systemd.
async fn host_is_shutting_down() -> bool {
    let mut command = tokio::process::Command::new("systemctl");
    let asked = timeout(ANSWER, command.arg("is-system-running").kill_on_drop(true).output());
    matches!(asked.await, Ok(Ok(output)) if output.stdout.trim_ascii() == b"stopping")
}

async fn record_stop(parts: &SourceParts) {
    parts.shared.change(|state| {
        if state.commits == Some(Commits::Protected) {
            state.commits = Some(Commits::AgentStopped);
        }
    });
    if has_coordinator(parts) {
        let mut controls = parts.link.watch_controls();
        let stored =
            controls.wait_for(|now| now.commits_at(&parts.config.name) != Commits::Protected);
        // If it is not stored, rejoin still keeps whatever the server answered OK for.
        let _ = timeout(ANSWER, stored).await;
    }
    tracing::info!(
        "COMMITs wait until this agent is back or another server is promoted; `plimsoll release` frees them"
    );
}
