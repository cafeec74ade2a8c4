//! Runs disk I/O on a blocking thread.

use tokio::task::{JoinError, spawn_blocking};

/// Runs `work` outside the runtime's worker threads. In a simulation it runs inline: there is no real disk, and a
/// second thread would make runs nondeterministic.
///
/// # Errors
/// `work` panicked, or the runtime is shutting down.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(feature = "sim")]
    if turmoil::in_simulation() {
        return Ok(work());
    }
    spawn_blocking(work).await
}
