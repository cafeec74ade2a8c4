//! Work that waits for a disk, on a thread that may.

use tokio::task::{JoinError, spawn_blocking};

/// Runs `work` beside the runtime's own threads. In a simulation it is done at once: nothing there waits for a real
/// disk, and a second thread would end at another moment in each run.
///
/// # Errors
/// It panicked, or the runtime is ending.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(feature = "sim")]
    if turmoil::in_simulation() {
        return Ok(work());
    }
    spawn_blocking(work).await
}
