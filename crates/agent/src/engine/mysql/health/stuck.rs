//! Detect, beside the server: it answers, its quorum is there, and yet nothing is committed.
//!
//! A server whose disk hangs still greets and sends heartbeats, and looks idle from its binlog. So a source that
//! sends nothing is given a canary write, outside the binlog: it waits for no ACK, and gives way to any lock. The
//! other sign is the guard's: COMMITs wait although all that the server has sent is acknowledged.

use std::time::Duration;

use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::engine::mysql::monitor::Monitor;
use crate::state::Shared;

const LOOK: Duration = Duration::from_secs(1);
/// A server that has sent no transaction for so long is written to, and then as often.
const QUIET: Duration = Duration::from_secs(3);
/// Longer than a busy disk holds up a COMMIT.
const STUCK_FOR: Duration = Duration::from_secs(15);

/// A backup's lock is an error after a second, and an error is an answer.
pub(crate) const CANARY: &str =
    "INSERT INTO plimsoll.canary VALUES (1, 1) ON DUPLICATE KEY UPDATE writes = writes + 1";

/// Tells while the source's server is stuck. Never returns.
pub(crate) async fn watch(server: ServerConfig, monitor: Monitor, shared: Shared) {
    let (asks, asked) = watch::channel(false);
    tokio::join!(write_canaries(server, monitor, &shared, asks), judge(&shared, asked));
}

/// The server is open, its COMMITs wait for us, heartbeats find their quorum, and it sends nothing.
fn is_quiet(shared: &Shared) -> bool {
    let (state, let_go) = (shared.now(), shared.let_go().clone());
    let released = let_go.released.map(|released| released.lsn);
    // A large transaction is read long before a slow quorum has it: then the server waits for us.
    let busy =
        let_go.received.is_some_and(|(at, lsn)| at.elapsed() < QUIET || released < Some(lsn));
    state.serving && state.shield.attached && let_go.is_fresh() && !busy
}

/// `asked`: a canary has no answer yet.
async fn judge(shared: &Shared, asked: watch::Receiver<bool>) {
    let (mut since, mut unprotected) = (None, None);
    loop {
        sleep(LOOK).await;
        let shield = shared.now().shield;
        if shield.found_unprotected {
            unprotected = Some(Instant::now());
        }
        // It may have told clients OK for what it has not sent since: whether that is given up, a person decides.
        let owes = unprotected > shared.let_go().received.map(|(at, _)| at);
        let stands = (shield.commits_stuck || *asked.borrow()) && !owes && is_quiet(shared);
        since = stands.then(|| since.unwrap_or_else(Instant::now));
        let stuck = since.is_some_and(|since| since.elapsed() >= STUCK_FOR);
        shared.change(|state| state.stuck = stuck);
    }
}

async fn write_canaries(
    server: ServerConfig,
    monitor: Monitor,
    shared: &Shared,
    asks: watch::Sender<bool>,
) {
    loop {
        sleep(QUIET).await;
        if !is_quiet(shared) {
            continue;
        }
        let Ok(mut session) = monitor.slow.lock(&server).await else { continue };
        asks.send_replace(true);
        if let Err(error) = session.execute_unbounded(CANARY).await {
            tracing::debug!(error = causes(&error), "the canary was not written");
        }
        asks.send_replace(false);
    }
}

#[cfg(test)]
mod tests {
    use wal::{Epoch, Lsn, Timestamp};

    use super::*;
    use crate::state::Released;

    /// COMMITs wait for a minute behind record 100, the last that the server has sent. `released`: how far the quorum
    /// is in each second, if it moves.
    async fn is_given_up(unprotected_for: u64, released: impl Fn(u64) -> Option<u64>) -> bool {
        let shared = Shared::of("s1");
        shared.change(|state| (state.serving, state.shield.attached) = (true, true));
        shared.protect(|shield| shield.commits_stuck = true);
        shared.let_go().received = Some((Instant::now(), Lsn::new(100).unwrap()));
        let judged = shared.clone();
        tokio::spawn(async move { judge(&judged, watch::channel(false).1).await });
        for second in 0..60 {
            shared.protect(|shield| shield.found_unprotected = second < unprotected_for);
            if let Some(lsn) = released(second).and_then(Lsn::new) {
                let timestamp = Timestamp::from_bits(256).unwrap();
                let mut let_go = shared.let_go();
                let_go.released = Some(Released { epoch: Epoch::FIRST, lsn, timestamp });
                let_go.at = Some(Instant::now());
            }
            sleep(LOOK).await;
        }
        shared.now().stuck
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_server_that_waits_for_nothing_and_owes_nothing_is_given_up() {
        assert!(is_given_up(0, |second| Some(100 + second)).await);
        assert!(!is_given_up(0, |second| Some(1 + second)).await, "the quorum is slow");
        assert!(!is_given_up(0, |second| (second < 5).then_some(100)).await, "the quorum is away");
        assert!(!is_given_up(5, |second| Some(100 + second)).await, "a COMMIT has passed us");
    }
}
