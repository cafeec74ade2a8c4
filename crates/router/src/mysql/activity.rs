//! What one session is doing, for the sessions that may kill it.

use std::pin::pin;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::fleet::Target;
use crate::mutex::lock;

/// A server, and a connection's thread id there.
pub type Running = (Target, u32);

/// A commit that was killed gets this long to end normally.
const ABANDON_AFTER: Duration = Duration::from_secs(1);

/// Shared by a session and its entry in [`Sessions`](crate::mysql::Sessions).
#[derive(Debug, Default)]
pub struct Activity {
    state: Mutex<State>,
    killed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// When the current or last command arrived. It also identifies the command.
    began: Option<Instant>,
    running: Option<Running>,
    cancelled: bool,
    abandoned: bool,
    /// The connection that the source's process list shows for this session.
    source: Option<Running>,
    /// What `CONNECTION_ID()` last returned to the client.
    learned: Option<u32>,
}

impl Activity {
    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// A command has arrived. An earlier `KILL QUERY` does not concern it.
    pub fn begin(&self) {
        let mut state = self.state();
        (state.began, state.cancelled, state.abandoned) = (Some(Instant::now()), false, false);
    }

    /// When the current command arrived.
    pub fn began(&self) -> Option<Instant> {
        self.state().began
    }

    /// The command is at this server now, or at none. Returns whether it has been cancelled.
    pub fn runs(&self, running: Option<Running>) -> bool {
        let mut state = self.state();
        state.running = running;
        state.cancelled
    }

    /// Cancels the current command. If it is at a server, the caller must kill it there.
    pub fn cancel(&self) -> Option<Running> {
        let running = {
            let mut state = self.state();
            state.cancelled = true;
            state.running.clone()
        };
        self.killed.notify_waiters();
        running
    }

    /// Whether the command that was cancelled is still the current one.
    pub fn is_cancelled(&self) -> bool {
        self.state().cancelled
    }

    /// The cancelled command cannot be killed at its server, so the session is to stop waiting for it.
    pub fn abandon(&self) {
        let mut state = self.state();
        state.abandoned = state.cancelled;
        self.killed.notify_waiters();
    }

    /// Returns when the current command is cancelled.
    pub async fn cancelled(&self) {
        self.until(|state| state.cancelled).await;
    }

    /// Returns when the current command is no longer to be waited for.
    pub async fn abandoned(&self) {
        self.until(|state| state.abandoned).await;
        Box::pin(sleep(ABANDON_AFTER)).await;
    }

    async fn until(&self, done: fn(&State) -> bool) {
        loop {
            // It is woken from its creation on, so no change is missed.
            let killed = pin!(self.killed.notified());
            if done(&self.state()) {
                return;
            }
            killed.await;
        }
    }

    /// Records the thread ids by which the session can be killed.
    pub(crate) fn known_as(&self, source: Option<Running>, learned: Option<u32>) {
        let mut state = self.state();
        (state.source, state.learned) = (source, learned);
    }

    pub(crate) fn has_source_thread(&self, thread: &Running) -> bool {
        self.state().source.as_ref() == Some(thread)
    }

    /// Its thread on this source, unless the client knows that from `CONNECTION_ID()` and may look for it.
    pub(crate) fn unlearned_thread(&self, source: &Target) -> Option<u32> {
        let state = self.state();
        let (target, thread) = state.source.as_ref()?;
        (target == source && state.learned != Some(*thread)).then_some(*thread)
    }

    pub(crate) fn has_learned(&self, thread: u32) -> bool {
        self.state().learned == Some(thread)
    }
}
