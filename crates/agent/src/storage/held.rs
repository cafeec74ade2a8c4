//! Reports what keeps old segments from being deleted.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use schemars::JsonSchema;
use serde::Serialize;

use super::retention::Holder;

/// What keeps the log from becoming shorter, for status and metrics.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
pub(crate) struct Held {
    /// What prevents the deletion of old segments, the lowest LSN first.
    pub held_by: Vec<Holder>,
    /// Bytes that retention would otherwise have deleted.
    pub held_bytes: u64,
    /// The age of the oldest of those.
    pub held_seconds: u64,
}

/// [`Held`], shared.
#[derive(Clone, Default)]
pub(crate) struct HeldNow(Arc<Mutex<Held>>);

impl HeldNow {
    /// The lock is held only briefly.
    pub fn lock(&self) -> MutexGuard<'_, Held> {
        // No code that can panic runs under the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
