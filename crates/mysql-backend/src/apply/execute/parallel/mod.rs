//! The further sessions, and the runs that they are executing.
//!
//! Each run is one server transaction with the checkpoint, and runs commit in log order (I8, I12). `session` executes one,
//! and `tuner` chooses how many are under way. `runs`, beside this folder, connects them to the main session.

mod rate;
mod read_views;
mod session;
mod tuner;

use std::collections::VecDeque;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use wal::Lsn;

pub use self::session::FurtherSession;
use self::session::{Outcome, Turns};
pub use self::tuner::{Backlog, Tuner};
use crate::apply::Error;
use crate::apply::plan::dependencies::Dependencies;
use crate::apply::plan::run::{Known, Turn, statements};
use crate::apply::plan::schedule::Item;
use crate::apply::plan::work::Work;
use crate::apply::position::lock::SESSIONS_MAX;

/// Between two checks whether a later run blocks the oldest.
const STALL_CHECK: Duration = Duration::from_millis(25);

struct Run {
    /// For the main session, should the run fail.
    items: Arc<Vec<Item<Work>>>,
    slot: usize,
    task: AbortOnDropHandle<Outcome>,
}

/// A run that has ended.
pub struct Ended {
    pub items: Arc<Vec<Item<Work>>>,
    /// Otherwise only the checkpoint tells.
    pub is_committed: bool,
}

struct StallCheck {
    due: Instant,
    /// The statements that had ended by the last check.
    statements: u64,
    is_suspected: bool,
}

pub struct Parallel {
    pub tuner: Tuner,
    /// From the last run that was started.
    dependencies: mpsc::Receiver<Dependencies>,
    has_stalled: bool,
    /// How many sessions the server has room for, once that has been asked.
    pub allowed: Option<usize>,
    /// By the numbers of their locks. `None` while one is closed or busy.
    idle: [Option<FurtherSession>; SESSIONS_MAX],
    runs: VecDeque<Run>,
    /// The number of the last run that has left `runs`.
    ended: u64,
    turns: watch::Sender<Turns>,
    stall: StallCheck,
}

impl Parallel {
    pub fn new(tuner: Tuner) -> Parallel {
        Parallel {
            tuner,
            dependencies: mpsc::channel().1,
            has_stalled: false,
            allowed: None,
            idle: Default::default(),
            runs: VecDeque::new(),
            ended: 0,
            turns: watch::Sender::default(),
            stall: StallCheck { due: Instant::now(), statements: 0, is_suspected: false },
        }
    }

    /// How many runs are under way.
    pub fn len(&self) -> usize {
        self.runs.len()
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// The number of the session for the next run, if one may start.
    pub fn free_slot(&self) -> Option<usize> {
        let most = self.tuner.sessions().min(self.allowed.unwrap_or(SESSIONS_MAX));
        let has_room = most > 1 && self.len() < most && !self.turns.borrow().is_aborted();
        (0..most).find(|slot| has_room && self.runs.iter().all(|run| run.slot != *slot))
    }

    pub fn take_session(&mut self, slot: usize) -> Option<FurtherSession> {
        self.idle[slot].take()
    }

    /// The last record of the newest run that is under way.
    pub fn last_lsn(&self) -> Option<Lsn> {
        Some(self.runs.back()?.items.last()?.mark.lsn)
    }

    /// `checkpoint` changes one row only if the run before this one has committed.
    pub fn start(
        &mut self,
        (slot, session): (usize, FurtherSession),
        items: Vec<Item<Work>>,
        known: Known,
        checkpoint: String,
    ) {
        if self.is_empty() {
            self.stall.due = Instant::now() + STALL_CHECK;
        }
        let (run, items) = (self.ended + self.runs.len() as u64 + 1, Arc::new(items));
        let (after, next) = mpsc::channel();
        let before = std::mem::replace(&mut self.dependencies, next);
        let follows_stall = std::mem::take(&mut self.has_stalled);
        let (turn, own) =
            (Turn { run, committed: self.ended, follows_stall, before, after }, items.clone());
        let planned = spawn_blocking(move || statements(&own, &known, &turn));
        let task = tokio::spawn(session.execute(run, planned, checkpoint, self.turns.clone()));
        self.runs.push_back(Run { items, slot, task: AbortOnDropHandle::new(task) });
    }

    /// Waits for the oldest run. Cancel-safe.
    pub async fn oldest(&mut self) -> Result<Ended, Error> {
        let Some(run) = self.runs.front_mut() else { return std::future::pending().await };
        let outcome = (&mut run.task).await.map_err(|_| Error::ReaderGone)?;
        let (slot, items) = (run.slot, std::mem::take(&mut run.items));
        self.runs.pop_front();
        self.ended += 1;
        let is_committed = matches!(outcome, Outcome::Committed(_));
        if let Outcome::Committed(session) = outcome {
            self.idle[slot] = Some(session);
        }
        Ok(Ended { items, is_committed })
    }

    /// After a failure, once every run has ended.
    pub fn reset(&mut self) {
        self.turns.send_replace(Turns::after(self.ended));
    }

    /// Closes the idle sessions from this number on.
    pub async fn close_from(&mut self, slot: usize) {
        for session in self.idle.iter_mut().skip(slot).filter_map(Option::take) {
            session.close().await;
        }
        if slot == 0 {
            self.allowed = None;
        }
    }

    pub fn next_stall_check(&self) -> Option<Instant> {
        (!self.is_empty()).then_some(self.stall.due)
    }

    /// Whether no statement has ended since the last call.
    pub fn stands_still(&mut self) -> bool {
        let statements = self.turns.borrow().statements;
        let is_still = self.stall.statements == statements && self.len() > 1;
        let is_suspected = self.stall.is_suspected && is_still;
        self.stall = StallCheck { due: Instant::now() + STALL_CHECK, statements, is_suspected };
        is_still
    }

    /// The server sees no deadlock when a later run blocks the oldest, because that one waits for its turn here. So if
    /// every statement waits for a row lock twice in a row, the later runs are rolled back.
    pub fn check_stall(&mut self, row_lock_waits: u64) {
        let turns = *self.turns.borrow();
        let all_wait = turns.statements == self.stall.statements
            && (1..=row_lock_waits).contains(&turns.executing);
        if std::mem::replace(&mut self.stall.is_suspected, all_wait)
            && all_wait
            && !turns.is_aborted()
        {
            tracing::debug!("the applier's sessions wait for row locks");
            self.has_stalled = true;
            self.turns.send_modify(|turns| turns.abort_from(self.ended + 2));
        }
    }

    /// Whether no further run may start before [`Parallel::reset`].
    pub fn is_aborted(&self) -> bool {
        self.turns.borrow().is_aborted()
    }
}
