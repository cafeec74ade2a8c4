//! Copies the stale tables from a snapshot of the source, while the applier goes on with the others.
//!
//! A round opens a `snapshot`, makes a `choice` of tables, and does their `load` under other names in a second session,
//! and their `indexes` in a third.
//! The second then applies the log to them, and follows the snapshot's definitions too. When it is at the applier's
//! record, `apply::swap` gives the applier the definitions and the tables. A table that fails has a `setback`, and the
//! others are kept. One that keeps changing is then loaded in `ranges`, from several snapshots. The initial copy is the
//! case in which all tables are stale.

pub(super) mod choice;
mod indexes;
pub(super) mod load;
mod ranges;
mod rows;
mod setback;
pub(super) mod snapshot;

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_mysql_backend::feed::Columns;
use plimsoll_node::explain::{Code, Coded};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use wal::Lsn;

use self::load::Staged;
use self::setback::Setbacks;
use self::snapshot::Snapshot;
use super::replica::Replica;
use super::status::Done;
use super::summary::Summary;
use crate::Error;
use crate::schema::TableName;

/// After a round that has failed as a whole.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// If it keeps failing, the pause is also as long as the round, up to this. Each round reads the source's tables again.
const LONG_ROUND: Duration = Duration::from_secs(60);
/// Definitions that are only imprecise are read for at most one part in so many of the time.
const IDLE_SHARE: u32 = 20;

pub(super) enum Round {
    None,
    /// A task works on it, and returns the next state.
    Busy(AbortOnDropHandle<Round>),
    /// It waits until the applier has reached the snapshot.
    Opened(Box<Snapshot>),
    Loaded(Box<Staged>),
    Failed(Error),
}

pub(super) fn spawn(work: impl Future<Output = Result<Round, Error>> + Send + 'static) -> Round {
    Round::Busy(AbortOnDropHandle::new(tokio::spawn(async {
        work.await.unwrap_or_else(Round::Failed)
    })))
}

pub(super) struct Copier {
    pub round: Round,
    pub started: Instant,
    /// A round that is due waits until the applier has this record, so that no snapshot stays open during a backlog.
    pub due_at: Option<Lsn>,
    /// The applier's record when the round began.
    pub needed: Option<Lsn>,
    /// The applier's committed record.
    pub applied: watch::Sender<Option<Lsn>>,
    /// No round starts earlier, so that repeated copies load the source for at most half of the time.
    next_round: Instant,
    next_idle_round: Instant,
    /// Why the last round has failed as a whole, and the pause after it.
    failure: Option<(Coded, Duration)>,
    pub setbacks: Setbacks,
    /// These are loaded together with the tables that cascade to them.
    pub need_parents: BTreeSet<TableName>,
    /// What earlier rounds of the same copy have done.
    pub done: Option<Done>,
    /// What the first snapshot had, while the catalog has no tables.
    pub first_columns: Option<Columns>,
}

impl Copier {
    pub fn new() -> Copier {
        let now = Instant::now();
        Copier {
            round: Round::None,
            started: now,
            due_at: None,
            needed: None,
            applied: watch::Sender::new(None),
            next_round: now,
            next_idle_round: now,
            failure: None,
            setbacks: Setbacks::default(),
            need_parents: BTreeSet::new(),
            done: None,
            first_columns: None,
        }
    }

    pub fn is_idle(&self) -> bool {
        matches!(self.round, Round::None)
    }

    /// Notes the applier's record. Returns the first one that a running copy may still read.
    pub fn follow(&self, applied: Option<Lsn>) -> Option<Lsn> {
        self.applied.send_replace(applied);
        self.needed.filter(|_| !self.is_idle())
    }

    /// Forgets the failures of tables that are current or gone.
    pub fn forget_setbacks(&mut self, summary: &Summary) {
        self.setbacks.keep_only(&summary.waiting);
    }

    /// What keeps stale tables from being copied.
    pub fn obstacle(&self, summary: &Summary) -> Option<Coded> {
        let is_needed = summary.stale.is_some() || !summary.waiting.is_empty();
        let failure = self.failure.as_ref().filter(|_| is_needed).map(|(error, _)| error.clone());
        failure.or_else(|| self.setbacks.alarm(&summary.waiting))
    }

    /// Returns when the running task has ended, or a pause between rounds has. It can be dropped.
    pub async fn step_ends(&mut self) {
        match &mut self.round {
            Round::Busy(task) => {
                let defect = |error: tokio::task::JoinError| {
                    Round::Failed(Coded::new(Code::DEFECT, error.to_string()).into())
                };
                self.round = task.await.unwrap_or_else(defect);
            }
            Round::None if self.next_round > Instant::now() => sleep_until(self.next_round).await,
            _ => std::future::pending().await,
        }
    }

    pub fn is_due(&self, replica: &Replica, summary: &Summary) -> bool {
        let (catalog, now) = (&replica.catalog, Instant::now());
        let lacks_definitions = replica.position.is_none() || catalog.incomplete.is_some();
        now >= self.next_round
            && (lacks_definitions
                || summary.waiting.iter().any(|name| !self.setbacks.holds(name))
                || catalog.imprecise && now >= self.next_idle_round)
    }

    /// `goes_on`: tables are left that the round has not tried.
    pub fn end_round(&mut self, failure: Option<Error>, goes_on: bool) {
        let (now, took) = (Instant::now(), self.started.elapsed());
        self.failure = failure.map(|error| {
            if self.failure.as_ref().is_none_or(|(last, _)| *last != error.coded()) {
                tracing::warn!(code = %error.code(), %error, "the PostgreSQL replica is blocked");
            }
            let longer = |last: Duration| PAUSE_MAX.min(last * 2).max(took.min(LONG_ROUND));
            (error.coded(), self.failure.as_ref().map_or(PAUSE_MIN, |(_, pause)| longer(*pause)))
        });
        self.next_round = now
            + self.failure.as_ref().map_or(
                if goes_on { Duration::ZERO } else { took.min(PAUSE_MAX) },
                |(_, pause)| *pause,
            );
        self.next_idle_round = now + took * IDLE_SHARE;
        self.done.take_if(|_| !goes_on);
    }
}
