//! The leader's decisions about etcd's nodes, and about which coordinator should lead. Pure.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_node::address;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::{Code, Coded};

use super::peers::{Hello, SHARED_KEYS};
use super::program::{OLDEST, Version};
use crate::observed::coordinators::{CoordinatorState, CoordinatorStatus};
use crate::store::EtcdMember;

/// etcd's size. Two nodes would be less available than one, so it grows only when it can have three.
const NODES: usize = 3;

/// A change of etcd's nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// A learner, by its URL.
    Add(String),
    /// By id.
    Promote(String),
    /// By id.
    Remove(String),
}

/// What the URLs of one host's nodes have in common. A cluster on loopback is a trial, whose members stand for hosts.
fn host(url: &str) -> String {
    match address::host(url.trim_start_matches("https://")) {
        "127.0.0.1" | "::1" | "localhost" => url,
        host => host,
    }
    .to_owned()
}

/// What the leader sees.
#[derive(Debug, Clone)]
pub(super) struct Facts {
    pub own: Hello,
    /// The other running coordinators.
    pub others: Vec<Hello>,
    /// The stored address of each coordinator.
    pub known: BTreeMap<MemberName, String>,
    pub members: Vec<MemberName>,
    pub source: MemberName,
    /// Empty with the embedded store.
    pub nodes: Vec<EtcdMember>,
}

impl Facts {
    fn voters(&self) -> usize {
        self.nodes.iter().filter(|node| !node.learner).count().max(1)
    }

    fn other_members(&self) -> impl Iterator<Item = &Hello> {
        self.others.iter().filter(|one| self.members.contains(&one.member))
    }

    /// The running coordinator that has `node`, or should have it.
    fn owner(&self, node: &EtcdMember) -> Option<&Hello> {
        let owns =
            |one: &&Hello| one.member.as_str() == node.name || node.urls.contains(&one.url());
        [&self.own].into_iter().chain(&self.others).find(owns)
    }

    /// The voters whose coordinator is silent.
    pub fn unattended_voters(&self) -> Vec<EtcdMember> {
        self.nodes
            .iter()
            .filter(|node| !node.learner && self.owner(node).is_none())
            .cloned()
            .collect()
    }

    /// The version of `one`, and that of the oldest voter, if it cannot join them.
    fn version_conflict(&self, one: &Hello) -> Option<(Version, Version)> {
        let voters =
            self.nodes.iter().filter(|node| !node.learner).map(|node| self.owner(node)?.version);
        let oldest = voters.chain([self.own.version]).min()?;
        one.version.zip(oldest).filter(|(its, oldest)| !its.can_join(*oldest))
    }

    /// The host to which the embedded store must move first, because only an etcd that starts there gets three nodes.
    pub fn better_first_host(&self) -> Option<&MemberName> {
        let starts_there = |one: &&Hello| {
            let others = self
                .others
                .iter()
                .chain([&self.own])
                .filter(|other| other != one)
                .cloned()
                .collect();
            Facts { own: Hello::clone(one), others, ..self.clone() }.can_be_full()
        };
        let mut older = self
            .other_members()
            .filter(|one| one.version.is_some() && one.version < self.own.version);
        let is_stuck = self.nodes.is_empty() && !self.can_be_full();
        older.find(|one| is_stuck && starts_there(one)).map(|one| &one.member)
    }

    fn version_alarm(&self, one: &Hello) -> Option<String> {
        let member = &one.member;
        if let Some(version) = one.version.filter(|version| *version < OLDEST) {
            return Some(format!(
                "the etcd of {member} is version {version}, which is too old: install {OLDEST} or later"
            ));
        }
        let (its, oldest) =
            self.version_conflict(one).filter(|_| self.own.installed && !one.ready)?;
        Some(format!(
            "the etcd of {member} is version {its}, which cannot join version {oldest}: install the same version on all hosts"
        ))
    }

    /// The coordinators that could get a node, each on a host that has none.
    fn spares(&self) -> Vec<&Hello> {
        let urls = self.nodes.iter().flat_map(|node| node.urls.clone()).chain([self.own.url()]);
        let mut hosts: BTreeSet<_> = urls.map(|url| host(&url)).collect();
        let free = self.other_members().filter(|one| {
            one.installed && one.node.is_none() && self.version_conflict(one).is_none()
        });
        free.filter(|one| hosts.insert(host(&one.url()))).collect()
    }

    /// Whether there are enough hosts for all nodes.
    pub fn can_be_full(&self) -> bool {
        self.own.installed && self.nodes.len().max(1) + self.spares().len() >= NODES
    }

    /// Whether its member was removed, its host has lost its data or moved, or it was never needed.
    fn is_obsolete(&self, node: &EtcdMember) -> bool {
        let started = !node.name.is_empty();
        match self.owner(node) {
            _ if self.own.node.as_ref() == Some(&node.id) => false,
            _ if started && self.members.iter().all(|name| name.as_str() != node.name) => true,
            Some(owner) if node.learner && self.version_conflict(owner).is_some() => true,
            Some(owner) => {
                started
                    && (owner.node.as_ref() != Some(&node.id) || !node.urls.contains(&owner.url()))
            }
            None => node.learner,
        }
    }

    pub fn next_step(&self) -> Option<Step> {
        if let Some(node) = self.nodes.iter().find(|node| self.is_obsolete(node)) {
            return Some(Step::Remove(node.id.clone()));
        }
        if self.nodes.is_empty() || !self.can_be_full() {
            return None;
        }
        // etcd allows one learner at a time.
        match self.nodes.iter().find(|node| node.learner) {
            Some(node) => (!node.name.is_empty()).then(|| Step::Promote(node.id.clone())),
            None if self.nodes.len() < NODES => Some(Step::Add(self.spares().first()?.url())),
            None => None,
        }
    }

    /// A leader that dies with the source delays the failover by an election.
    pub fn should_resign(&self) -> bool {
        let misplaced = self.own.member == self.source || !self.members.contains(&self.own.member);
        misplaced
            && self.other_members().any(|one| one.can_take_over() && one.member != self.source)
    }

    /// Whether no other host reaches this coordinator's port, although the lease shows that one runs.
    pub fn is_unreachable(&self, agent_reports: impl Fn(&MemberName) -> bool) -> bool {
        self.nodes.len() >= NODES
            && self.others.is_empty()
            && !self
                .members
                .iter()
                .any(|member| *member != self.own.member && agent_reports(member))
    }

    pub fn unable_to_lead(&self) -> Vec<MemberName> {
        self.others
            .iter()
            .filter(|one| !one.can_take_over())
            .map(|one| one.member.clone())
            .collect()
    }

    /// In the order of the members.
    pub fn statuses(&self) -> Vec<CoordinatorStatus> {
        let status = |member: &MemberName| {
            let running =
                [&self.own].into_iter().chain(&self.others).find(|one| one.member == *member);
            let state = match running {
                None => CoordinatorState::Down,
                Some(one) if one.member == self.own.member => CoordinatorState::Leader,
                Some(one) if one.ready => CoordinatorState::Standby,
                Some(one) if !one.installed => CoordinatorState::NoEtcd,
                Some(one) if one.node.is_some() => CoordinatorState::Starting,
                Some(_) => CoordinatorState::Spare,
            };
            let listen = running.map(|one| &one.address.listen).or(self.known.get(member))?;
            let http = running.map(|one| one.address.http.clone());
            Some(CoordinatorStatus { member: member.clone(), listen: listen.clone(), http, state })
        };
        self.members.iter().filter_map(status).collect()
    }

    pub fn alarms(&self) -> Vec<Coded> {
        let lacks_nodes = self.members.len() >= NODES && !self.can_be_full();
        let needed = [&self.own]
            .into_iter()
            .chain(self.other_members())
            .filter(|one| lacks_nodes || one.node.is_some());
        let mut found: Vec<String> = needed.filter_map(|one| self.version_alarm(one)).collect();
        let spares = self.spares();
        let is_left_out = |one: &&Hello| {
            let fits = one.installed && one.node.is_none() && self.version_conflict(one).is_none();
            lacks_nodes && fits && spares.iter().all(|spare| spare.member != one.member)
        };
        found.extend(self.other_members().filter(is_left_out).map(|one| {
            format!(
                "{} gets no etcd node, because another coordinator has the same address",
                one.member
            )
        }));
        for node in &self.nodes {
            let url = node.urls.join(", ");
            let what = match self.owner(node) {
                Some(owner) if owner.ready => continue,
                Some(Hello { member, .. }) => format!(
                    "the etcd node of {member} does not work: see that host's log, and check that \
                     the other hosts can reach {url}"
                ),
                None => format!("the coordinator of {} is down: start Plimsoll there", node.name),
            };
            found.push(format!("{what}. Until then, the loss of another host stops failover"));
        }
        if self.voters() == 2 && !self.can_be_full() {
            found.push(
                "only two coordinators have a copy of the store, so the loss of either host stops \
                 failover: join a third host that has etcd installed"
                    .to_owned(),
            );
        }
        for other in self.other_members() {
            let values = self.own.settings.iter().zip(&other.settings);
            for (key, _) in SHARED_KEYS.iter().zip(values).filter(|(_, (ours, its))| ours != its) {
                found.push(format!(
                    "coordinator.{key} differs between {} and {}, and only the leader's value counts: \
                     set it on every host, and restart Plimsoll there",
                    self.own.member, other.member
                ));
            }
        }
        found.into_iter().map(|text| Coded::new(Code::COORDINATORS_DEGRADED, text)).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::store::Leader;

    fn name(index: usize) -> MemberName {
        MemberName::new(format!("db{index}")).unwrap()
    }

    /// db1 leads and is the source. The first `voters` of `hosts` have a node, whose id is their number.
    pub fn hello(index: usize, voters: usize) -> Hello {
        Hello {
            member: name(index),
            address: Leader { http: format!("h{index}:2"), listen: format!("h{index}:1") },
            etcd: format!("h{index}:3"),
            installed: true,
            version: None,
            node_fails: false,
            recovers: true,
            node: (index <= voters).then(|| index.to_string()),
            ready: index <= voters,
            settings: vec!["Auto".into()],
            hears: BTreeSet::new(),
            unreachable: false,
            roster: None,
        }
    }

    fn cluster(hosts: usize, voters: usize) -> Facts {
        let hello = |index| hello(index, voters);
        let node = |index: usize| EtcdMember {
            id: index.to_string(),
            name: name(index).to_string(),
            urls: vec![hello(index).url()],
            learner: false,
        };
        Facts {
            own: hello(1),
            others: (2..=hosts).map(hello).collect(),
            known: (1..=hosts).map(|index| (name(index), format!("h{index}:1"))).collect(),
            members: (1..=hosts).map(name).collect(),
            source: name(1),
            nodes: (1..=voters).map(node).collect(),
        }
    }

    #[test]
    fn any_mix_of_versions_starts_on_its_oldest_host_or_is_named() {
        for mix in 0..64 {
            let (mut facts, minors) =
                (cluster(3, 0), [mix % 4, mix / 4 % 4, mix / 16].map(|minor| minor + 3));
            for (one, minor) in [&mut facts.own].into_iter().chain(&mut facts.others).zip(minors) {
                (one.version, one.installed) = (Some(Version(3, minor)), minor > 3);
            }
            let oldest = minors.into_iter().min().unwrap();
            let first = if facts.can_be_full() {
                Some(name(1))
            } else {
                facts.better_first_host().cloned()
            };
            if oldest > 3 && minors.iter().all(|minor| *minor <= oldest + 1) {
                assert_eq!(
                    first,
                    minors.iter().position(|minor| *minor == oldest).map(|at| name(at + 1))
                );
            } else {
                assert!(
                    first.is_none() && facts.alarms()[0].text.contains("is version 3."),
                    "{minors:?}"
                );
            }
        }
    }

    #[test]
    fn etcd_grows_only_towards_three_hosts() {
        assert!(!cluster(2, 0).can_be_full() && cluster(3, 0).can_be_full());
        assert_eq!(cluster(2, 1).next_step(), None);
        assert_eq!(cluster(3, 1).next_step(), Some(Step::Add("https://h2:3".into())));
        assert_eq!(cluster(5, 3).next_step(), None);
        let spoilers: [fn(&mut Facts); 4] = [
            |facts| facts.others[1].installed = false,
            |facts| facts.others[1].etcd = "h2:13".into(),
            |facts| facts.own.installed = false,
            |facts| facts.members.truncate(2),
        ];
        for spoil in spoilers {
            let mut facts = cluster(3, 0);
            spoil(&mut facts);
            assert!(!facts.can_be_full(), "{facts:?}");
            let is_named =
                facts.alarms().iter().any(|alarm| alarm.text.contains("the same address"));
            assert_eq!(is_named, facts.others[1].etcd == "h2:13", "{facts:?}");
        }
    }

    #[test]
    fn members_on_loopback_stand_for_hosts() {
        let mut facts = cluster(3, 0);
        for (one, port) in facts.others.iter_mut().chain([&mut facts.own]).zip(1..) {
            one.etcd = format!("127.0.0.1:{port}");
        }
        assert!(facts.can_be_full());
    }

    #[test]
    fn a_learner_is_promoted_only_while_a_third_host_is_there() {
        let mut facts = cluster(3, 2);
        facts.nodes[1].learner = true;
        assert_eq!(facts.next_step(), Some(Step::Promote("2".into())));
        facts.others.truncate(1);
        assert_eq!(facts.next_step(), None);
        facts.others.clear();
        assert_eq!(facts.next_step(), Some(Step::Remove("2".into())));
    }

    #[test]
    fn a_voter_is_removed_only_if_it_cannot_return() {
        let mut facts = cluster(4, 3);
        facts.others.remove(0);
        assert_eq!(facts.next_step(), None);
        assert!(facts.alarms()[0].text.contains("db2 is down"));
        assert_eq!(facts.statuses()[1].state, CoordinatorState::Down);
        facts.members.remove(1);
        assert_eq!(facts.next_step(), Some(Step::Remove("2".into())));

        let mut facts = cluster(3, 3);
        facts.others[1].node = None;
        assert_eq!(facts.next_step(), Some(Step::Remove("3".into())));
    }

    #[test]
    fn the_leader_leaves_the_sources_host_only_for_a_ready_standby() {
        assert!(cluster(3, 3).should_resign() && !cluster(3, 1).should_resign());
        assert!(!Facts { source: name(2), ..cluster(3, 3) }.should_resign());
        let mut facts = cluster(3, 3);
        (facts.others[0].ready, facts.others[1].unreachable) = (false, true);
        assert!(!facts.should_resign());
    }

    #[test]
    fn the_last_working_coordinator_stays_while_another_hosts_agent_reaches_it() {
        let facts = Facts { others: Vec::new(), ..cluster(3, 3) };
        assert!(facts.is_unreachable(|member| *member == facts.own.member));
        assert!(!facts.is_unreachable(|member| *member == name(2)));
        assert!(!cluster(3, 3).is_unreachable(|_| false));
    }

    #[test]
    fn two_voters_and_differing_settings_are_alarms() {
        assert!(cluster(3, 3).alarms().is_empty() && cluster(2, 0).alarms().is_empty());
        assert!(cluster(2, 2).alarms()[0].text.contains("only two"));
        let mut facts = cluster(3, 3);
        facts.others[0].settings[0] = "Manual".into();
        assert!(facts.alarms()[0].text.contains("coordinator.promote differs between db1 and db2"));
    }
}
