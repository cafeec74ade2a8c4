//! Carries out the [`plan`](super::plan), while this coordinator leads.

use std::time::Duration;

use plimsoll_node::cluster::causes;
use tokio::time::Instant;
use tracing::{debug, info};

use super::peers::{Peers, Roster};
use super::plan::{Facts, Step};
use crate::engine;
use crate::leader::term::Term;
use crate::store::{Error, EtcdStore};

/// Longer than a hello is valid, so that no node is removed because of an old one.
const REMOVE_AFTER: Duration = Duration::from_secs(3);
/// Lets the former source see the new one, and keeps handovers apart.
const RESIGN_AFTER: Duration = Duration::from_secs(2);
/// Coordinators that have started together have exchanged hellos by then.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(5);
/// Longer than an election or a node's start.
const ALARM_AFTER: Duration = Duration::from_secs(5);

/// Since when a value has been the same.
#[derive(Debug, Default)]
struct Steady<T>(Option<(T, Instant)>);

impl<T: PartialEq> Steady<T> {
    fn age(&mut self, value: T) -> Duration {
        match &self.0 {
            Some((known, since)) if *known == value => since.elapsed(),
            _ => {
                self.0 = Some((value, Instant::now()));
                Duration::ZERO
            }
        }
    }
}

impl Steady<bool> {
    fn has_held(&mut self, holds: bool, time: Duration) -> bool {
        self.age(holds) >= time && holds
    }
}

/// The leader's state between checks.
#[derive(Debug, Default)]
pub(super) struct Duties {
    step: Steady<Option<Step>>,
    resign: Steady<bool>,
    alarmed: Steady<bool>,
    starved: Steady<bool>,
    unreachable: Steady<bool>,
    has_routers: bool,
}

/// The result of a check.
#[derive(Debug, Default)]
pub(super) struct Due {
    pub resign: bool,
    /// There are enough hosts to replace the embedded store.
    pub start_etcd: bool,
}

impl Duties {
    /// Publishes the roster and the status, and takes the next step. `etcd` is `None` with the embedded store.
    pub async fn check(&mut self, term: &Term, peers: &Peers, etcd: Option<&EtcdStore>) -> Due {
        if !std::mem::replace(&mut self.has_routers, true)
            && let Some((at, routers)) = peers.last_routers()
        {
            term.reports.lock().routers.inherit(routers, at.elapsed(), Instant::now());
        }
        term.reports.lock().lost_hosts = peers.lost();
        // Such a leader could not ask etcd for its nodes.
        if self.starved.has_held(peers.own().must_yield_to(&peers.live()), RESIGN_AFTER) {
            info!("this coordinator has no file descriptors left");
            return Due { resign: true, start_etcd: false };
        }
        let nodes = match etcd {
            Some(etcd) => etcd.members().await,
            None => Ok(Vec::new()),
        };
        let (Ok(nodes), snapshot) = (nodes, term.core.snapshot()) else { return Due::default() };
        let state = &snapshot.state;
        let facts = Facts {
            own: peers.own(),
            others: peers.live(),
            known: snapshot.controls.coordinators.clone(),
            members: state.members.iter().map(|member| member.name.clone()).collect(),
            source: state.source.clone(),
            nodes,
        };
        let roster = Roster {
            cluster: state.cluster.to_string(),
            source: facts.source.clone(),
            coordinators: facts.known.values().cloned().collect(),
            nodes: facts.nodes.clone(),
            routers: term.reports.lock().routers.for_successor(Instant::now()),
        };
        peers.update(|own| own.roster = Some(roster));
        let mut alarms = facts.alarms();
        if !self.alarmed.has_held(!alarms.is_empty(), ALARM_AFTER) {
            alarms.clear();
        }
        let unattended = unattended_nodes(etcd, &facts).await;
        let calm = {
            let mut reports = term.reports.lock();
            (reports.unattended_nodes, reports.unable_to_lead) =
                (unattended, facts.unable_to_lead());
            (reports.coordinators, reports.coordinator_alarms) = (facts.statuses(), alarms);
            let open = state.succession.as_ref().is_none_or(|last| last.step == engine::Step::Open);
            open && reports.doubted().is_none() && snapshot.old.is_none()
        };
        if let Some(host) = facts.better_first_host().filter(|_| calm)
            && peers.request_move(host).is_ok()
        {
            info!(%host, "moving the coordinator's store to the host with the oldest etcd");
        }
        let step = facts.next_step();
        let age = self.step.age(step.clone());
        if let (Some(etcd), Some(step)) = (etcd, step)
            && (age >= REMOVE_AFTER || !matches!(step, Step::Remove(_)))
        {
            match take(etcd, &step).await {
                Ok(()) => info!(?step, "changed the nodes of etcd"),
                // For example in the 5 s after another change.
                Err(error) => debug!(?step, error = causes(&error), "etcd refused a change"),
            }
        }
        let resign = self.resign.has_held(calm && facts.should_resign(), RESIGN_AFTER);
        let unreachable = facts.is_unreachable(|member| {
            term.reports.lock().member(member).is_some_and(|entry| entry.live(Instant::now()))
        });
        Due {
            resign: self.unreachable.has_held(unreachable, UNREACHABLE_AFTER) || resign,
            start_etcd: calm && facts.can_be_full(),
        }
    }
}

/// The members whose node works although their coordinator is silent.
async fn unattended_nodes(etcd: Option<&EtcdStore>, facts: &Facts) -> Vec<String> {
    let nodes = facts.unattended_voters();
    let Some(etcd) = etcd.filter(|_| !nodes.is_empty()) else { return Vec::new() };
    etcd.connected(nodes).await.into_iter().map(|node| node.name).collect()
}

async fn take(etcd: &EtcdStore, step: &Step) -> Result<(), Error> {
    match step {
        Step::Add(url) => etcd.add_learner(url).await,
        Step::Promote(id) => etcd.promote(id).await,
        Step::Remove(id) => etcd.remove(id).await,
    }
}
