//! Keeps the connection of one account lookup for the next, because a client's login waits for it.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::AbortHandle;

const KEPT_FOR: Duration = Duration::from_secs(30);

/// At most one idle connection.
pub struct Spare<T>(Arc<Mutex<Option<(T, AbortHandle)>>>);

impl<T> Default for Spare<T> {
    fn default() -> Self {
        Spare(Arc::default())
    }
}

impl<T> std::fmt::Debug for Spare<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Spare")
    }
}

impl<T: Send + 'static> Spare<T> {
    /// The peer may have closed the returned connection.
    pub fn take(&self) -> Option<T> {
        self.replace(None)
    }

    /// Keeps `connection`, and drops it unless it is taken soon.
    pub fn keep(&self, connection: T) {
        let spare = Spare(self.0.clone());
        let timer = tokio::spawn(async move {
            tokio::time::sleep(KEPT_FOR).await;
            spare.take();
        });
        self.replace(Some((connection, timer.abort_handle())));
    }

    fn replace(&self, new: Option<(T, AbortHandle)>) -> Option<T> {
        let (old, timer) =
            std::mem::replace(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner), new)?;
        timer.abort();
        Some(old)
    }
}
