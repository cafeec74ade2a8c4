//! Keeps the commit point in the log directory, for `plimsoll restore`.

use std::time::Duration;

use plimsoll_node::poll;
use plimsoll_replication::log::{LogHandle, commit_point};
use tokio_util::sync::CancellationToken;

/// After a crash, the saved commit point can be this much out of date.
const PERIOD: Duration = Duration::from_millis(200);

/// Runs until `stop`, and then writes once more.
pub(crate) async fn publish(log: LogHandle, stop: CancellationToken) {
    let mut stored = None;
    loop {
        let running = stop.run_until_cancelled(poll::pause(PERIOD)).await.is_some();
        let visible = *log.visible().borrow();
        if let Some(lsn) = visible.filter(|_| visible > stored) {
            let reader = log.reader().clone();
            match tokio::task::spawn_blocking(move || commit_point::store(&reader, lsn)).await {
                Ok(Ok(())) => stored = visible,
                error => tracing::debug!(?error, "the commit point was not stored"),
            }
        }
        if !running {
            return;
        }
    }
}
