//! How far a run of `tail` or `mirror` has delivered, and the errors that hold it up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::explain::Code;
use crate::wall_clock::Time;

/// The part of a run that reports errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Alarms,
    Feed,
    Destination,
}

/// Clones share everything.
#[derive(Debug, Clone, Default)]
pub(super) struct Progress(Arc<Mutex<State>>);

#[derive(Debug, Clone, Default)]
pub(super) struct State {
    /// A token or timestamp. `None` at first, and while a target has no position.
    pub position: Option<String>,
    /// The stored position stays behind it on purpose.
    pub trails: bool,
    /// When it last became `None`.
    pub lost_at: Option<Time>,
    errors: BTreeMap<Origin, Vec<Code>>,
}

impl State {
    pub fn errors(&self) -> BTreeSet<Code> {
        self.errors.values().flatten().copied().collect()
    }
}

impl Progress {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn now(&self) -> State {
        self.lock().clone()
    }

    pub fn set_position(&self, position: Option<String>, trails: bool) {
        let mut state = self.lock();
        if position.is_none() && state.position.is_some() {
            state.lost_at = Some(Time::now());
        }
        (state.position, state.trails) = (position, trails);
    }

    /// Replaces those of `origin`.
    pub fn set_errors(&self, origin: Origin, codes: impl IntoIterator<Item = Code>) {
        self.lock().errors.insert(origin, codes.into_iter().collect());
    }
}
