//! A replica's lag, from the times at which it learned that records are committed.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use plimsoll_node::lag::History;
use plimsoll_replication::log::Progress;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wal::Lsn;

use super::applied::AppliedWatch;

/// A source writes a heartbeat each second, and others see it one append later. If the commit point does not move for
/// longer than this, the member has lost contact and does not know what was committed since.
const SILENCE: Duration = Duration::from_secs(3);

/// When this member learned that records are committed.
#[derive(Clone, Default)]
pub(crate) struct Committed(Arc<Mutex<History<Lsn>>>);

impl Committed {
    /// Notes each move of the commit point until `stop`.
    pub async fn follow(self, mut progress: watch::Receiver<Progress>, stop: CancellationToken) {
        let mut known = None;
        loop {
            let visible = progress.borrow_and_update().visible;
            if visible > known
                && let Some(lsn) = visible
            {
                known = visible;
                self.0.lock().unwrap_or_else(PoisonError::into_inner).note(lsn, Instant::now());
            }
            if !matches!(stop.run_until_cancelled(progress.changed()).await, Some(Ok(()))) {
                return;
            }
        }
    }

    /// How long ago the record after `lsn` became committed; zero if it has not.
    pub fn age_after(&self, lsn: Option<Lsn>) -> Duration {
        let history = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        history.passed(lsn).map_or(Duration::ZERO, |at| at.elapsed())
    }

    /// How long ago the commit point last moved.
    pub fn silence(&self) -> Duration {
        let history = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        history.newest().map_or(Duration::MAX, |at| at.elapsed())
    }

    /// Whether the commit point has moved as recently as it does under an idle source.
    pub fn is_advancing(&self) -> bool {
        self.silence() <= SILENCE
    }

    /// The age of the oldest committed record that this replica has not applied, counted from when its agent learned
    /// of it. If it has applied everything but lost contact, the length of that silence. `None` before a shipper's
    /// first message.
    pub fn lag(&self, applied: &AppliedWatch) -> Option<Duration> {
        let applied = applied.now().map(|(lsn, _)| lsn);
        let history = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let silence = history.newest()?.elapsed();
        let silence = if silence > SILENCE { silence } else { Duration::ZERO };
        Some(history.passed(applied).map_or(silence, |at| at.elapsed().max(silence)))
    }
}
