//! A thread with a runtime of its own, whose tasks end with it.

use plimsoll_node::Error;
use tokio::task::JoinHandle;

use crate::error;

/// Runs a role on one thread: its tasks hand each commit on from one to the next, many times, and
/// waking another thread for that costs more than what is done there.
pub(crate) fn on_own_thread(
    role: impl Future<Output = Result<(), Error>> + Send + 'static,
) -> JoinHandle<Result<(), Error>> {
    tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(error::runtime)?;
        // As a task: what `block_on` itself runs is woken by a system call.
        let role = runtime.spawn(role);
        runtime.block_on(role).unwrap_or(Err(Error::task_failed()))
    })
}
