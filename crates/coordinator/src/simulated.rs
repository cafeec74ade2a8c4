//! A coordinator for the simulation. Terms, engine, failover and connections are the product's. All
//! coordinators share one store in memory, in place of etcd.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_node::config::CoordinatorConfig;
use plimsoll_node::wire::{Identity, Listener, PeerRole};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::api::agents;
use crate::api::standby::Standby;
use crate::engine::{Replacing, State, Wanted};
use crate::failover::policy::Policy;
use crate::leader::election::Turns;
use crate::leader::term::Leadership;
use crate::observed::cluster::Observed;
use crate::status::status;
use crate::store::{
    Document, DocumentStore, Error, Leader, Lease, Revision, Store, load_state, save_state,
};

/// The round trip of a request to the store.
const STORE_ROUND_TRIP: Duration = Duration::from_millis(2);
/// How often the operator repeats a request.
const ASKS_EVERY: Duration = Duration::from_millis(200);
const LEASE: Duration = Duration::from_secs(4);
/// The holder treats its lease as this much shorter than the store does.
const MARGIN: Duration = Duration::from_secs(1);

/// Outlives every coordinator. Clones are the same store.
#[derive(Debug, Clone, Default)]
pub struct SimStore(Arc<Mutex<Inside>>);

#[derive(Debug, Default)]
struct Inside {
    state: Option<(Revision, Document)>,
    /// The leader, and the end of its lease in simulated time.
    lease: Option<(Leader, Duration)>,
    /// The `listen` of each coordinator whose etcd node has no quorum.
    cut_off: Vec<String>,
    /// Wakes the coordinators, so that the leader sets `healthy`.
    status_requests: watch::Sender<()>,
    healthy: Option<bool>,
}

impl SimStore {
    fn inside(&self) -> MutexGuard<'_, Inside> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on these coordinators, by their `listen`, can neither take nor renew the lease.
    pub fn cut_off(&self, coordinators: Vec<String>) {
        self.inside().cut_off = coordinators;
    }

    /// Asks for the status, and returns the answer to the previous call.
    pub fn poll_health(&self) -> Option<bool> {
        let mut inside = self.inside();
        inside.status_requests.send_replace(());
        inside.healthy.take()
    }

    async fn answer_status(self, leaderships: watch::Receiver<Leadership>, policy: Policy) {
        let mut requests = self.inside().status_requests.subscribe();
        while requests.changed().await.is_ok() {
            if let Ok(term) = leaderships.borrow().term() {
                let status =
                    status("", Observed::now(&term.core.snapshot(), &term.reports.lock()), &policy);
                tracing::debug!(status.healthy, ?status.alarms, "status");
                self.inside().healthy = Some(status.healthy);
            }
        }
    }

    /// The last epoch that was granted.
    pub fn epoch(&self) -> Option<u32> {
        self.inside().state.as_ref()?.1.state.epoch().map(wal::Epoch::get)
    }
}

/// An operator's pending changes, requested from the current leader until each is done. Clones share the queue.
#[derive(Debug, Clone, Default)]
pub struct SimOperator(Arc<Mutex<VecDeque<PendingChange>>>);

#[derive(Debug, Clone)]
struct PendingChange {
    wanted: Wanted,
    /// A coordinator has said that it is under way.
    begun: bool,
}

impl SimOperator {
    fn pending(&self) -> MutexGuard<'_, VecDeque<PendingChange>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a change. Changes are requested one at a time.
    pub fn want(&self, wanted: Wanted) {
        self.pending().push_back(PendingChange { wanted, begun: false });
    }

    pub fn is_clear(&self) -> bool {
        self.pending().is_empty()
    }

    async fn ask(self, leaderships: watch::Receiver<Leadership>) {
        loop {
            sleep(ASKS_EVERY).await;
            let (wanted, term) = (self.pending().front().cloned(), leaderships.borrow().term());
            let (Some(PendingChange { wanted, begun }), Ok(term)) = (wanted, term) else {
                continue;
            };
            let lost = matches!(wanted, Wanted::Replaced(_));
            let done = match term.core.change(wanted).await {
                // After a log is lost, the old one is still the voter until its agent has registered again.
                Some(Replacing::Counts { .. }) => begun || !lost,
                Some(Replacing::Started { .. }) => {
                    if let Some(change) = self.pending().front_mut() {
                        change.begun = true;
                    }
                    false
                }
                // A refused policy change is dropped, but a lost log must be replaced eventually.
                Some(Replacing::Refused(_)) => !lost,
                _ => false,
            };
            if done {
                self.pending().pop_front();
            }
        }
    }
}

#[derive(Debug, Clone)]
struct Client {
    shelf: SimStore,
    me: Leader,
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

impl Store for Client {
    async fn lease(&self) -> Result<Lease, Error> {
        let asked = Instant::now();
        sleep(STORE_ROUND_TRIP).await;
        let mut inside = self.shelf.inside();
        if inside.cut_off.contains(&self.me.listen) {
            return Err(Error::Etcd { doing: "take the lease", why: "no quorum".to_owned() });
        }
        if let Some((leader, until)) = &inside.lease
            && *leader != self.me
            && *until > now()
        {
            return Ok(Lease::Theirs(leader.clone()));
        }
        inside.lease = Some((self.me.clone(), now() + LEASE));
        Ok(Lease::Ours(asked + LEASE - MARGIN))
    }

    async fn release(&self) {
        let mut inside = self.shelf.inside();
        if inside.lease.as_ref().is_some_and(|(leader, _)| *leader == self.me) {
            inside.lease = None;
        }
    }

    async fn stand_aside(&self) -> Result<Option<Leader>, Error> {
        sleep(STORE_ROUND_TRIP).await;
        let mut inside = self.shelf.inside();
        if inside.cut_off.contains(&self.me.listen) {
            return Err(Error::Etcd { doing: "look for the leader", why: "no quorum".to_owned() });
        }
        inside.lease.take_if(|(leader, until)| *leader == self.me || *until <= now());
        Ok(inside.lease.as_ref().map(|(leader, _)| leader.clone()))
    }

    async fn load(&self) -> Result<Option<(Revision, State)>, Error> {
        load_state(self).await
    }

    async fn compare_and_set(
        &self,
        expected: Option<Revision>,
        state: &State,
    ) -> Result<Revision, Error> {
        save_state(self, expected, state).await
    }
}

impl DocumentStore for Client {
    async fn load_document(&self) -> Result<Option<(Revision, Document)>, Error> {
        sleep(STORE_ROUND_TRIP).await;
        Ok(self.shelf.inside().state.clone())
    }

    async fn save_document(
        &self,
        expected: Option<Revision>,
        document: &Document,
    ) -> Result<Revision, Error> {
        sleep(STORE_ROUND_TRIP).await;
        let mut inside = self.shelf.inside();
        if inside.cut_off.contains(&self.me.listen)
            || inside
                .lease
                .as_ref()
                .is_none_or(|(leader, until)| *leader != self.me || *until <= now())
        {
            return Err(Error::Deposed);
        }
        let found = inside.state.as_ref().map(|(revision, _)| *revision);
        if found != expected {
            return Err(Error::Conflict { expected, found });
        }
        let next = found.unwrap_or(0) + 1;
        inside.state = Some((next, document.clone()));
        Ok(next)
    }
}

/// Leads or stands by until its machine dies.
pub async fn run(
    config: CoordinatorConfig,
    shelf: SimStore,
    desk: SimOperator,
) -> anyhow::Result<()> {
    let identity = Identity::new(&config.cluster, PeerRole::Coordinator, "coordinator")?;
    let listener = Listener::bind(&config.listen, identity.clone()).await?;
    let me = Leader { http: config.http.clone(), listen: config.listen.clone() };
    let (leadership, leaderships) = watch::channel(Leadership::Begins);
    let stop = CancellationToken::new();
    tokio::spawn(desk.ask(leaderships.clone()));
    tokio::spawn(shelf.clone().answer_status(leaderships.clone(), Policy::of(&config)));
    let turns = Turns { config, store: Client { shelf, me }, leadership };
    tokio::select! {
        ended = agents::serve(listener, Standby { identity, leaderships, peers: None }, stop.clone()) => ended?,
        ended = turns.take(stop.clone()) => ended?,
    }
    Ok(())
}
