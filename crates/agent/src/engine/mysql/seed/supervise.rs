//! Repeats attempts to seed the server while a request is pending.

use std::time::Duration;

use plimsoll_node::backoff::Backoff;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::{Code, Coded};

use super::SeedParts;
use super::attempt::Attempt;
use super::progress::Progress;
use crate::state::Topic;

const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// Each of these attempts may have copied nearly everything. An unreachable server or donor does not count.
const ATTEMPTS: u32 = 3;
/// One transient fault can fail them all, so an unattended copy is retried after each of these pauses.
const LATE_ATTEMPTS: [Duration; 3] =
    [Duration::from_secs(60), Duration::from_secs(600), Duration::from_secs(3600)];

/// Time for the command that follows the progress to see why a request is dropped.
const SHOW_FAILURE: Duration = Duration::from_secs(5);

/// Returns when no request is pending. The applier must not run.
pub(crate) async fn run(parts: &SeedParts, server: &AgentServer) {
    while let Some(request) = parts.requests.pending() {
        // Without an applied LSN, this member and all others keep their logs from here on.
        parts.applied.set(None);
        parts.freshness.visibility.clear_role();
        parts
            .shared
            .change(|state| (state.serving, state.in_role.is_former_source) = (false, false));
        parts.shared.alarm(Topic::Applier, None);
        tokio::select! {
            biased;
            () = parts.requests.other_than(Some(request.id)) => {}
            () = Box::pin(attempts(parts, server, request.id)) => {}
        }
        parts.shared.alarm(Topic::Applier, None);
    }
}

/// Returns when the request is complete. After a failure that leaves the server unusable it never returns.
async fn attempts(parts: &SeedParts, server: &AgentServer, id: u32) {
    let (mut progress, mut hook) = (Progress::new(parts, id), server.on_fenced.clone());
    let (mut pause, mut failures) = (Backoff::new(PAUSE_MIN, PAUSE_MAX), 0);
    let mut late_attempts = LATE_ATTEMPTS.into_iter();
    progress.phase("waiting");
    while let Some(request) = parts.requests.pending().filter(|request| request.id == id) {
        let attempt =
            Attempt { parts, server, request: &request, progress: &mut progress, hook: &mut hook };
        let Err(Coded { code, text }) = Box::pin(attempt.run()).await else { return };
        if code == Code::SEED_FAILED && failures > 0 {
            // A kept table may be the cause. If this cannot be stored, the next attempt reports that.
            let _ = parts.requests.keep_rows(id, false);
        }
        failures += u32::from(code != Code::SEED_INTERRUPTED);
        let stopped =
            failures >= ATTEMPTS || code == Code::SEED_HAS_DATA || code == Code::SEED_REFUSED;
        let what = if stopped { "seeding has stopped" } else { "seeding tries again" };
        let error = Coded::new(code, format!("{what}: {text}"));
        parts.shared.alarm(Topic::Applier, Some(error.clone()));
        progress.failed(error, stopped);
        if stopped {
            // An unchanged server goes back into service, and a later restart must not act on an old confirmation.
            let unstarted = parts.requests.pending().is_some_and(|now| !now.started);
            if unstarted && request.options.overwrite && !request.after_power_loss {
                tokio::time::sleep(SHOW_FAILURE).await;
                if parts.requests.complete(&request).is_ok() {
                    return;
                }
            }
            let is_automatic = request.repair || request.after_power_loss;
            match late_attempts.next().filter(|_| is_automatic && failures >= ATTEMPTS) {
                Some(pause) => tokio::time::sleep(pause).await,
                None => std::future::pending().await,
            }
            failures = ATTEMPTS - 1;
            progress.phase("waiting");
        }
        pause.wait().await;
    }
}
