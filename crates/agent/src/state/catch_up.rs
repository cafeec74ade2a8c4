//! Waits until the log has everything that the source's server has committed.
//!
//! Under protection a COMMIT returns only after that, so there is nothing to wait for. Otherwise tokens
//! and strong reads wait here instead of the COMMIT. Concurrent callers share one query to the server.

use std::sync::Arc;

use tokio::sync::{Notify, watch};

use super::shared::Shared;

/// Requests are numbered; `done` is the last one that was served.
#[derive(Clone)]
pub(crate) struct CatchUp {
    shared: Shared,
    pub asked: watch::Sender<u64>,
    pub done: watch::Sender<u64>,
    pub position_wanted: Arc<Notify>,
}

impl CatchUp {
    pub fn new(shared: Shared) -> CatchUp {
        let (asked, done, position_wanted) = Default::default();
        CatchUp { shared, asked, done, position_wanted }
    }

    /// Returns when every COMMIT that returned before this call is committed in the log. Without a
    /// quorum that is never: callers set a timeout. Cancel-safe.
    pub async fn wait(&self) {
        if self.shared.server_may_be_ahead() {
            self.wait_always().await;
        }
    }

    /// As [`CatchUp::wait`], for a token or a read that must cover every client's writes.
    ///
    /// # Errors
    /// Why clients may write to another server.
    pub async fn wait_for_clients(&self) -> Result<(), &'static str> {
        if !self.shared.server_may_be_ahead() {
            return Ok(());
        }
        self.wait_always().await;
        self.shared.watch().borrow().in_role.writes_elsewhere.map_or(Ok(()), Err)
    }

    /// As [`CatchUp::wait`], but asks the server even under protection.
    pub async fn wait_always(&self) {
        let mut number = 0;
        self.asked.send_modify(|asked| {
            *asked += 1;
            number = *asked;
        });
        // `self` holds the sender, so this cannot fail.
        let _ = self.done.subscribe().wait_for(|done| *done >= number).await;
    }

    /// Returns when the shipper should publish how far it has read the binlog.
    pub async fn position_wanted(&self) {
        self.position_wanted.notified().await;
    }
}
