//! Rebuilds the store from the members when etcd can never have a quorum again, under `agent.auto_repair` (I29).
//!
//! First every host sets its node aside, so that the old etcd cannot return. Then one of them does what
//! `plimsoll coordinator recover` does. Both steps need the coordinators of all members.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_node::config::{CoordinatorConfig, ManagedEtcd};
use plimsoll_node::explain::Code;
use plimsoll_replication::report::saved_coordinators;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use wal::Disk;

use super::peers::{Hello, Peers};
use crate::leader::election::settings;
use crate::recover;
use crate::store::{DocumentStore, EmbeddedStore};

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Longer than an election, or the start of a sole node.
const LASTS: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    SetNodeAside,
    Rebuild,
}

/// The coordinators of all members, as this host's agent has saved them. None without `agent.auto_repair`.
pub(super) fn listed(managed: &ManagedEtcd) -> Vec<String> {
    if managed.auto_repair {
        saved_coordinators::load(&Disk::system(), &managed.agent_dir)
    } else {
        Vec::new()
    }
}

fn next_step(own: &Hello, others: &[Hello], listed: &[String]) -> Option<Step> {
    let all = || others.iter().chain([own]);
    let is_lost = listed.iter().all(|address| all().any(|one| one.address.listen == *address))
        && all().all(|one| one.recovers && !one.ready && one.roster.is_none())
        && all().filter(|one| one.node.is_some() && !one.node_fails).count() < 2;
    if own.node.is_some() {
        return is_lost.then_some(Step::SetNodeAside);
    }
    let is_first = others.iter().all(|one| one.node.is_none() && one.member > own.member);
    (is_lost && is_first).then_some(Step::Rebuild)
}

/// The rebuild waits for each member's registered log. If one is missing, a node that still runs is the best
/// copy left.
fn has_its_log(managed: &ManagedEtcd) -> bool {
    let files = std::fs::read_dir(managed.agent_dir.join("log"));
    files.is_ok_and(|mut files| files.next().is_some())
        && !managed.agent_dir.join("log.replaced").exists()
}

/// Also tells the others whether this host takes part.
fn check(managed: &ManagedEtcd, peers: &Peers) -> Option<Step> {
    if peers.own().ready || peers.leader().is_some() {
        return None;
    }
    let listed = listed(managed);
    peers.update(|own| own.recovers = !listed.is_empty() && has_its_log(managed));
    next_step(&peers.own(), &peers.live(), &listed)
}

/// Returns when `step` has been the next one for a while.
pub(super) async fn until_due(managed: &ManagedEtcd, peers: &Peers, step: Step) {
    let mut since = Instant::now();
    while since.elapsed() < LASTS {
        sleep(CHECK_EVERY).await;
        if check(managed, peers) != Some(step) {
            since = Instant::now();
        }
    }
}

/// Returns when this host has rebuilt the store as an embedded one, which may be never.
pub(super) async fn rebuild(
    config: &CoordinatorConfig,
    managed: &ManagedEtcd,
    peers: &Peers,
) -> anyhow::Result<()> {
    let (settings, none_lost) = (settings(config), BTreeSet::new());
    loop {
        until_due(managed, peers, Step::Rebuild).await;
        warn!(code = %Code::RECOVER, "no coordinator has a store; rebuilding it from the members");
        let (answers, mut received) = recover::answers();
        peers.begin_recovery(answers);
        let called_off = async {
            while check(managed, peers) == Some(Step::Rebuild) {
                sleep(CHECK_EVERY).await;
            }
        };
        let document = tokio::select! {
            () = called_off => continue,
            document = recover::rebuild_from_answers(&mut received, &none_lost, &settings) => document,
        };
        peers.update(|own| own.recovers = false);
        EmbeddedStore::open(&managed.data_dir)?.save_document(None, &document).await?;
        info!("the store is rebuilt");
        return Ok(());
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan::tests::hello;
    use super::*;

    /// Each of four hosts is down, or has no node, a failing one, or one that runs. The last host is a spare.
    #[test]
    fn one_host_rebuilds_and_only_when_no_node_is_left() {
        let listed: Vec<String> = (1..=4).map(|index| hello(index, 0).address.listen).collect();
        for mix in 0..128 {
            let states = [mix % 4, mix / 4 % 4, mix / 16 % 4, mix / 64];
            let host = |(index, state): (usize, usize)| {
                let node = (state > 1).then(|| index.to_string());
                (state > 0).then(|| Hello { node, node_fails: state == 2, ..hello(index, 0) })
            };
            let up: Vec<Hello> = (1..).zip(states).filter_map(host).collect();
            let step = |own: &Hello| {
                let others: Vec<Hello> = up.iter().filter(|one| *one != own).cloned().collect();
                next_step(own, &others, &listed)
            };
            let count = |wanted| up.iter().filter(|own| step(own) == Some(wanted)).count();
            let with = |state| states.iter().filter(|one| **one == state).count();
            let is_lost = with(0) == 0 && with(3) < 2;
            assert_eq!(
                count(Step::SetNodeAside),
                if is_lost { with(2) + with(3) } else { 0 },
                "{states:?}"
            );
            assert_eq!(count(Step::Rebuild), usize::from(with(1) == 4), "{states:?}");
        }
    }
}
