//! The applier as a service: one session after another, until it is dropped or needs an operator.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::changes;
use plimsoll_mysql_backend::feed;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{ErrorClass, causes};
use plimsoll_node::explain::Code;
use plimsoll_replication::ship::latest::LatestCommit;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::copy::Copier;
use super::inputs::Inputs;
use super::published;
use super::replica::{BATCH_TIME, Replica, Surroundings};
use super::source::Source;
use super::status::Status;
use super::summary::Summary;
use crate::layout::{Counter, Selection};
use crate::store::{Catalog, Checkpoint, findings};
use crate::{Error, store};

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// All tables wait so long for a lock on one of them.
const LOCK_PATIENCE: Duration = Duration::from_secs(30);

/// The applier of one PostgreSQL replica. It reads the log on the thread that polls it.
pub struct Applier {
    pub(super) inputs: Inputs,
    pub(super) status: watch::Sender<Status>,
    /// It outlives a session, as does the next.
    pub(super) copier: Copier,
    counter: Counter,
    /// Since when a lock has kept the position where it is.
    blocked_since: Option<Instant>,
    /// No pass over the log has succeeded since the last error. A login alone does not show that an error is over.
    is_failing: bool,
    /// No postponed move is tried earlier.
    pub(super) next_moves: Instant,
}

/// The session that changes the replica's tables.
pub(super) struct Main {
    pub replica: Replica,
    /// As committed, as is the next.
    checkpoint: Checkpoint,
    pub summary: Summary,
    /// The tables that `verify` has found different, and when they were read.
    different: (BTreeSet<(String, String)>, Instant),
}

/// Whether the log lacks something that a new copy of all tables replaces.
fn is_gap(error: &Error) -> bool {
    matches!(
        error,
        Error::OtherHistory
            | Error::Log(
                feed::Error::Log(wal::Error::Gone { .. })
                    | feed::Error::NotPrepared { .. }
                    | feed::Error::NoBeginning { .. }
                    | feed::Error::Changes { source: changes::Error::Unrepresentable { .. }, .. }
            )
    )
}

impl Applier {
    pub fn new(inputs: Inputs, status: watch::Sender<Status>) -> Applier {
        Applier {
            inputs,
            status,
            copier: Copier::new(),
            counter: Counter::default(),
            blocked_since: None,
            is_failing: false,
            next_moves: Instant::now(),
        }
    }

    /// Returns only if an operator must act. Dropping it at any point is safe.
    pub async fn run(mut self) -> Error {
        let (mut pause, mut gap) = (Backoff::new(PAUSE_MIN, PAUSE_MAX), None);
        loop {
            let Err(error) = Box::pin(self.session(&mut gap)).await;
            self.inputs.last_answer.send_replace(None);
            let is_first = !std::mem::replace(&mut self.is_failing, true);
            if is_first && error.code() != Code::POSTGRES_REFUSED {
                pause.reset();
            }
            // A server that is held up by a lock still has what it had.
            if error.code() == Code::POSTGRES_BLOCKED {
                self.blocked_since.get_or_insert_with(Instant::now);
            } else {
                self.inputs.tables.send_modify(|tables| tables.applied = None);
                self.status.send_modify(|status| status.applied = None);
            }
            if is_gap(&error) {
                (gap, self.copier) = (Some(causes(&error)), Copier::new());
            } else if error.class() == ErrorClass::Fatal {
                tracing::error!(code = %error.code(), %error, "the PostgreSQL replica has stopped");
                self.status.send_modify(|status| status.error = Some(error.coded()));
                return error;
            } else if !(is_first && error.is_lost_session()) {
                // `detach` ends the session too. The next login shows whether something is wrong.
                self.report(&error);
            }
            pause.wait().await;
        }
    }

    /// Shows an error that may pass, and logs it once.
    fn report(&self, error: &Error) {
        let now = Some(error.coded());
        if self
            .status
            .send_if_modified(|status| std::mem::replace(&mut status.error, now.clone()) != now)
        {
            tracing::warn!(code = %error.code(), %error, "the PostgreSQL replica is blocked");
        }
    }

    async fn open(&mut self) -> Result<Main, Error> {
        let Inputs { config, member, log, identity, source, ask, .. } = &self.inputs;
        if config.takeover.is_some() {
            // It ends only with the agent.
            let _ = self.inputs.visible.clone().wait_for(Option::is_some).await;
            Box::pin(store::takeover::run(config, log)).await?;
        }
        let session = Box::pin(store::open(config, member, log.cluster())).await?;
        self.status.send_modify(|status| status.version = Some(session.version.clone()));
        let (checkpoint, mut catalog) =
            (Checkpoint::read(&session).await?, Catalog::read(&session).await?);
        self.counter.raise(catalog.counter.get());
        catalog.counter = self.counter.clone();
        let mut selection = Selection::new(config);
        selection.collation.clone_from(&catalog.collation);
        store::deselected::refuse(&session, &catalog, &selection).await?;
        catalog.configure(config, &selection.masks);
        let source = Source { identity: identity.clone(), locate: Arc::clone(source) };
        let (selection, ask) = (Arc::new(selection), Arc::clone(ask));
        let around = Surroundings { selection, log: log.clone(), source, ask };
        let different = (findings::different(&session).await?, Instant::now());
        let mut replica = Replica::new(session, around, catalog, checkpoint.position).await?;
        replica.last_transaction = store::takeover::last_transaction(&replica.session).await?;
        published::identify_rows(&replica.session).await?;
        if self.copier.is_idle() {
            store::drop_staging(&replica.session, true).await?;
        }
        Ok(Main { replica, checkpoint, summary: Summary::default(), different })
    }

    fn serve_latest_commit(&self) -> AbortOnDropHandle<Infallible> {
        let Inputs { config, identity, source, last_answer, .. } = &self.inputs;
        let (latest, source) = (LatestCommit::new(identity), Arc::clone(source));
        let address = move || source().map(|(_, address)| address);
        let serve = store::latest::serve(config.clone(), latest, address, last_answer.clone());
        AbortOnDropHandle::new(tokio::spawn(serve))
    }

    /// `gap`: why the log cannot be applied from the checkpoint on.
    async fn session(&mut self, gap: &mut Option<String>) -> Result<Infallible, Error> {
        let mut main = Box::new(Box::pin(self.open()).await?);
        let _latest = self.serve_latest_commit();
        main.replica.reconfigure();
        if let Some(reason) = gap.as_deref() {
            tracing::warn!(code = %Code::POSTGRES_COPYING, table = "*", reason, "a table must be copied again");
            main.replica.position = None;
        }
        self.commit(&mut main).await?;
        *gap = None;
        loop {
            main.replica.is_copying = !self.copier.is_idle();
            main.replica.waits_for_locks =
                self.blocked_since.is_none_or(|since| since.elapsed() < LOCK_PATIENCE);
            let visible = *self.inputs.visible.borrow_and_update();
            let more = match visible {
                Some(visible) if main.summary.needs_zone => {
                    let last = Box::pin(main.replica.in_known_zone(visible)).await;
                    let moves = main.replica.position.is_some_and(|at| at.lsn < last);
                    main.replica.apply_batch(last).await? || moves && last < visible
                }
                Some(visible) => main.replica.apply_batch(visible).await?,
                None => false,
            };
            self.commit(&mut main).await?;
            Box::pin(self.advance_copy(&mut main)).await?;
            Box::pin(self.try_postponed_moves(&mut main)).await?;
            if std::mem::take(&mut self.is_failing) {
                self.status.send_modify(|status| status.error = None);
            }
            if !more {
                tokio::select! {
                    Ok(()) = self.inputs.visible.changed() => {}
                    () = self.copier.step_ends() => {}
                    // Heartbeats can cease, and the connection must still be watched.
                    () = sleep_until(main.different.1 + BATCH_TIME) => {}
                }
            }
        }
    }

    /// Commits the rows, the catalog and the checkpoint together (I8), and shows the result.
    pub(super) async fn commit(&mut self, main: &mut Main) -> Result<(), Error> {
        let Main { replica, checkpoint, summary, different } = main;
        // The tables that have changed. `None` stands for all.
        let (mut is_changed, mut changed) = (replica.catalog.is_changed(), Some(BTreeSet::new()));
        if is_changed || !replica.replacements.0.is_empty() {
            replica.begin().await?;
            changed = Some(replica.catalog.write(&replica.session).await?);
            findings::add_replacements(&replica.session, std::mem::take(&mut replica.replacements))
                .await?;
        }
        if is_changed || different.1.elapsed() >= BATCH_TIME {
            let now = findings::different(&replica.session).await?;
            if now != different.0 {
                (is_changed, changed) = (true, None);
            }
            *different = (now, Instant::now());
        }
        if is_changed {
            summary.update(replica, changed, &different.0, &self.inputs.member);
            self.copier.forget_setbacks(summary);
        }
        let (at, has_advanced) = (replica.position, replica.position != checkpoint.position);
        let has_changes = replica.in_transaction;
        if !has_changes && has_advanced {
            // No row has changed, so a crash that loses this loses nothing.
            replica.session.batch_execute("BEGIN; SET LOCAL synchronous_commit=off").await?;
            replica.in_transaction = true;
        }
        if replica.in_transaction {
            checkpoint
                .write(
                    &replica.session,
                    (at, summary.is_complete),
                    replica.last_transaction.as_ref(),
                    (self.inputs.given_up)().as_deref(),
                )
                .await?;
        }
        replica.end("COMMIT").await?;
        self.blocked_since.take_if(|_| has_advanced);
        let applied = at.map(|at| (at.lsn, at.timestamp));
        let needed = at.map(|at| at.unfinished.unwrap_or(at.lsn));
        let needed =
            self.copier.follow(at.map(|at| at.lsn)).map_or(needed, |copy| needed.min(Some(copy)));
        self.inputs.tables.send_modify(|tables| {
            tables.applied = applied;
            summary.show(tables);
        });
        self.status.send_modify(|status| {
            status.applied = applied.filter(|_| summary.is_complete && different.0.is_empty());
            status.needed = needed;
            status.changed = has_changes.then(Instant::now).or(status.changed);
            status.stale.clone_from(&summary.stale);
            status.stopped = summary.alarm(self.copier.obstacle(summary));
            status.error.take_if(|_| has_advanced);
        });
        Ok(())
    }
}
