//! What the source's agent does between SIGTERM and its exit. If the host is shutting down, it asks for a switchover.

use std::time::Duration;

use plimsoll_replication::report::{Commits, LinkState};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::SourceParts;
use crate::state::AgentState;

/// For an answer of the server, the coordinator or systemd.
pub(crate) const ANSWER: Duration = Duration::from_secs(2);
const HANDOVER: Duration = Duration::from_secs(10);

/// Cancels `stop` once the agent was told to stop and may exit. It keeps working until then.
/// At a protected source, it also waits for `of_engine`.
pub(crate) async fn run(
    parts: SourceParts,
    of_engine: impl Future<Output = ()>,
    told: CancellationToken,
    stop: CancellationToken,
) {
    let ready = async {
        told.cancelled().await;
        prepare(&parts, of_engine).await;
    };
    stop.run_until_cancelled(ready).await;
    stop.cancel();
}

pub(crate) fn protects(state: &AgentState) -> bool {
    state.in_role.commits == Some(Commits::Protected) && !state.in_role.gone
}

async fn prepare(parts: &SourceParts, of_engine: impl Future<Output = ()>) {
    if !protects(&parts.shared.now()) {
        return;
    }
    if has_coordinator(parts) && host_is_shutting_down().await {
        tracing::info!("the host is shutting down: asking for a switchover");
        parts.link.update(|report| report.host_stopping = true);
        until(parts, HANDOVER, |state| !protects(state)).await;
        parts.link.update(|report| report.host_stopping = false);
    }
    of_engine.await;
}

pub(crate) async fn until(
    parts: &SourceParts,
    within: Duration,
    done: impl Fn(&AgentState) -> bool,
) -> bool {
    timeout(within, parts.shared.watch().wait_for(done)).await.is_ok()
}

pub(crate) fn has_coordinator(parts: &SourceParts) -> bool {
    matches!(parts.link.state(), LinkState::Registered { .. })
}

/// False on a host without systemd.
async fn host_is_shutting_down() -> bool {
    let mut command = tokio::process::Command::new("systemctl");
    let asked = timeout(ANSWER, command.arg("is-system-running").kill_on_drop(true).output());
    matches!(asked.await, Ok(Ok(output)) if output.stdout.trim_ascii() == b"stopping")
}
