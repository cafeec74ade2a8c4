//! Performance figures, by which the coordinator ranks the candidates for promotion.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use plimsoll_replication::log::Progress;
use plimsoll_replication::performance::{Meter, Performance};
use tokio::sync::watch;
use tokio::time::Instant;
use wal::Lsn;

use super::acknowledged::FRESH_FOR;

/// Shared by the measuring task and the reporting task.
#[derive(Clone, Default)]
pub(crate) struct Measured {
    meter: Arc<Mutex<Meter>>,
    /// When a replica's server last answered. `None` while the agent expects no answer.
    pub last_answer: watch::Sender<Option<Instant>>,
}

impl Measured {
    /// The figures of now. `applied`: of a server that follows.
    pub fn figures(&self, progress: &Progress, applied: Option<Lsn>) -> Performance {
        let now = Instant::now();
        let reached = progress.visible.zip(applied);
        let reached = reached.map(|(visible, applied)| (visible.get(), applied.get()));
        self.with(|meter| {
            meter.flushed(progress.flushed, progress.fsync, now);
            meter.applies(reached, now);
            meter.figures(now)
        })
    }

    /// A replica's server has answered a ping.
    pub fn answered(&self, took: Duration) {
        self.with(|meter| meter.answered(took));
        self.last_answer.send_replace(Some(Instant::now()));
    }

    /// A replica's server has stopped answering its pings. The applier waits much longer before it gives up.
    pub fn is_silent(&self) -> bool {
        self.last_answer.borrow().is_some_and(|at| at.elapsed() > FRESH_FOR)
    }

    pub fn with<T>(&self, measure: impl FnOnce(&mut Meter) -> T) -> T {
        // A panic elsewhere leaves at worst a figure that lacks something.
        measure(&mut self.meter.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
