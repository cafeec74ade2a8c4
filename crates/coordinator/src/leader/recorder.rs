//! Keeps the history, and the activity samples, while this coordinator leads.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use plimsoll_node::wall_clock::Time;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::engine::Step;
use crate::history::facts::Facts;
use crate::history::{History, HistoryEvent};
use crate::leader::term::{Leadership, Term};
use crate::observed::activity;
use crate::store::Configured;

const RETRY: Duration = Duration::from_secs(10);
/// A term often begins with an election in etcd, which fails a read once. The pause then doubles up to [`RETRY`].
const FIRST_RETRY: Duration = Duration::from_millis(100);
/// How long a write waits for a change of source to finish, so that it does not compete for the disk.
const DEFER_MAX: Duration = Duration::from_secs(5);

/// The history; `None` until this leader has read it.
pub(crate) type Current = Option<History>;

/// Runs until `stop`.
pub(crate) async fn record(
    store: Configured,
    mut leaderships: watch::Receiver<Leadership>,
    current: watch::Sender<Current>,
    stop: CancellationToken,
) {
    while let Some(Some(term)) = stop.run_until_cancelled(next_term(&mut leaderships)).await {
        let history = async {
            let history = load(&store).await;
            tokio::join!(
                follow(&term, history, &current),
                save(&term, &store, current.subscribe())
            );
        };
        let both = async { tokio::join!(history, sample(&term)) };
        term.over.run_until_cancelled(both).await;
        current.send_replace(None);
    }
    // Ending first would hide the error of the task that has failed.
    stop.cancelled().await;
}

async fn next_term(leaderships: &mut watch::Receiver<Leadership>) -> Option<Arc<Term>> {
    loop {
        if let Leadership::Leads(term) = &*leaderships.borrow_and_update()
            && !term.over.is_cancelled()
        {
            return Some(term.clone());
        }
        leaderships.changed().await.ok()?;
    }
}

async fn load(store: &Configured) -> History {
    let mut pause = FIRST_RETRY;
    loop {
        match store.load_history().await {
            Ok(None) => return History::default(),
            Ok(Some(bytes)) => {
                return serde_json::from_slice(&bytes).unwrap_or_else(|error| {
                    warn!(code = %Code::EVENT_HISTORY, %error,
                        "the event history is invalid; starting a new one");
                    History::default()
                });
            }
            Err(error) => {
                warn!(code = %Code::EVENT_HISTORY, error = causes(&*error), "cannot read the event history");
            }
        }
        sleep(pause).await;
        pause = (pause * 2).min(RETRY);
    }
}

async fn follow(term: &Term, mut history: History, current: &watch::Sender<Current>) {
    let mut snapshots = term.core.watch();
    let mut leads = Some(format!("the coordinator at {} is the leader", term.http));
    loop {
        let snapshot = snapshots.borrow_and_update().clone();
        let causes = term.reports.lock().causes.clone();
        let facts = Facts::of(&snapshot.state, &snapshot.controls);
        let mut changed = history.follow(facts, &causes, Time::now());
        if let Some(text) = leads.take() {
            history.push(HistoryEvent::new(Time::now(), "coordinator", text));
            changed = true;
        }
        if changed {
            current.send_replace(Some(history.clone()));
        }
        if snapshots.changed().await.is_err() {
            return;
        }
    }
}

async fn save(term: &Term, store: &Configured, mut current: watch::Receiver<Current>) {
    let mut snapshots = term.core.watch();
    while current.changed().await.is_ok() {
        let settled = snapshots.wait_for(|snapshot| {
            snapshot.state.succession.as_ref().is_none_or(|change| change.step == Step::Open)
        });
        drop(timeout(DEFER_MAX, settled).await);
        let Ok(bytes) = serde_json::to_vec(&*current.borrow_and_update()) else { continue };
        if let Err(error) = store.save_history(bytes).await {
            warn!(code = %Code::EVENT_HISTORY, error = causes(&*error), "cannot write the event history");
            sleep(RETRY).await;
            current.mark_changed();
        }
    }
}

/// Samples the commit rate until it is dropped.
async fn sample(term: &Term) {
    let mut every = tokio::time::interval(activity::EVERY);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        every.tick().await;
        let (source, now) = (term.core.snapshot().state.source.clone(), Instant::now());
        let mut reports = term.reports.lock();
        let entry = reports.member(&source).filter(|entry| entry.live(now));
        let report = entry.and_then(|entry| Some((entry.reported_at?, entry.report.totals?)));
        reports.activity.add(source, report, now);
    }
}
