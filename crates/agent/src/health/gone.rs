//! Beside the source's server: does it take connections?

use std::time::Duration;

use tokio::time::Instant;

use crate::state::Shared;

/// Between two tries of a port that refuses.
const AGAIN: Duration = Duration::from_millis(50);
/// For the server's last transactions to reach the quorum.
const FLUSH: Duration = Duration::from_secs(1);
/// A server that sends no greeting for this long is given up: its process is stopped.
const SILENT_FOR: Duration = Duration::from_secs(10);
/// A server that starts again as the source has so long: what it had on its way to the quorum it commits
/// while it recovers, so a successor now would mean that it must be rebuilt.
const STARTS_WITHIN: Duration = Duration::from_secs(60);

/// How a server responds to a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    /// Something: also that it is full.
    Answers,
    /// The connection is refused: no process listens.
    Refuses,
    /// At most the kernel has accepted the connection.
    Silent,
}

/// Reports when the source's server is gone, and when it is back. Probes only after a connection was lost, since each
/// probe is a refused login. A full, slow or locked server still sends its greeting; one that has not for
/// [`SILENT_FOR`] hangs.
pub(crate) async fn watch<F: Future<Output = Port>>(shared: &Shared, check_port: impl Fn() -> F) {
    loop {
        shared.suspicion().await;
        flushed_to_quorum(shared).await;
        let mut silent: Option<Instant> = None;
        loop {
            let began = Instant::now();
            let port = check_port().await;
            silent = silent.or(Some(began)).filter(|_| port == Port::Silent);
            let hangs = silent.is_some_and(|since| since.elapsed() >= SILENT_FOR);
            shared.change(|state| {
                let refused = port == Port::Refuses;
                state.in_role.restarted_at = state
                    .in_role
                    .restarted_at
                    .filter(|since| refused && since.elapsed() < STARTS_WITHIN);
                // A hung server may resume. If its COMMITs wait for no ACK, there would then be two sources.
                state.in_role.gone = refused && state.in_role.restarted_at.is_none()
                    || hangs && !state.in_role.migrating;
            });
            if port == Port::Answers {
                break;
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}

/// Gives the server's last transactions a moment to reach the quorum: at a shutdown, clients may have received OK for
/// them.
async fn flushed_to_quorum(shared: &Shared) {
    let began = Instant::now();
    let in_flight = || {
        let now = shared.ack_state();
        now.is_fresh()
            && now.received.map(|(_, lsn)| lsn) > now.released.map(|released| released.lsn)
    };
    while in_flight() && began.elapsed() < FLUSH {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hanging_source_is_not_given_up_during_a_migration_whatever_its_alarms_say() {
        for migrating in [false, true] {
            let shared = Shared::of("s1");
            shared.change(|state| state.in_role.migrating = migrating);
            shared.suspect();
            let watching = watch(&shared, || std::future::ready(Port::Silent));
            tokio::time::timeout(2 * SILENT_FOR, watching).await.unwrap_err();
            assert_eq!(shared.now().in_role.gone, !migrating);
        }
    }
}
