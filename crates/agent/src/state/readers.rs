//! Whether anybody reads from this replica with a token, and so waits for each transaction to be applied.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// Another reader is expected for this long after the last one has left.
const EXPECTED_FOR: Duration = Duration::from_secs(1);

/// Connected routers, and pending `/v1/token` and `/v1/wait` requests. At the source, also any member's binlog readers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Readers(watch::Sender<Count>);

#[derive(Debug, Default)]
struct Count {
    present: usize,
    last_left: Option<Instant>,
}

/// Counts as a reader until it is dropped.
pub(crate) struct Reader(Readers);

impl Readers {
    pub fn enter(&self) -> Reader {
        self.0.send_modify(|count| count.present += 1);
        Reader(self.clone())
    }

    /// A reader is present, or was a moment ago.
    pub fn expected(&self) -> bool {
        let count = self.0.borrow();
        count.present > 0 || count.last_left.is_some_and(|at| at.elapsed() < EXPECTED_FOR)
    }

    /// Returns as soon as a reader is present.
    pub async fn present(&self) {
        // `self` is a sender, so the channel cannot close.
        let _ = self.0.subscribe().wait_for(|count| count.present > 0).await;
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.0.0.send_modify(|count| {
            count.present -= 1;
            count.last_left = Some(Instant::now());
        });
    }
}
