//! The engine's state at one moment, for status, routing and metrics.

use std::collections::BTreeMap;

use plimsoll_node::cluster::{MemberName, Voter};
use plimsoll_node::explain::Coded;
use plimsoll_replication::quorum::explain::{Party, Setting};
use plimsoll_replication::report::{Controls, Registration, View};
use plimsoll_replication::timestamp::ServerEntry;

use crate::engine::{Engine, Member, State};

/// A copy, published after every change; readers never hold up the engine.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// The durable state. Its members end with the log reader, if there is one.
    pub state: State,
    /// Each agent's last registration.
    pub registered: BTreeMap<MemberName, Registration>,
    /// How the configuration file differs.
    pub differences: Vec<String>,
    /// Set if the store is an older copy. Then nothing is decided, and no view is sent.
    pub old: Option<Coded>,
    /// The view that agents have.
    pub view: View,
    /// The controls that go with it.
    pub(crate) controls: Controls,
}

impl Snapshot {
    pub fn of(engine: &Engine, revision: u64) -> Snapshot {
        let mut state = engine.state().clone();
        state.members.extend(engine.log_reader.clone());
        Snapshot {
            state,
            registered: engine.registered().clone(),
            differences: engine.differences().to_vec(),
            old: engine.store_is_old(),
            view: engine.view(revision),
            controls: Controls::default(),
        }
    }

    /// The context for explaining the active quorum policy. `automatic`: failover needs no operator.
    pub fn setting(&self, automatic: bool) -> Setting {
        let State { source, ack, members, timestamps, .. } = &self.state;
        let party = |member: &Member| Party {
            name: member.name.clone(),
            has_server: member.has_server,
            domain: member.domain.clone(),
        };
        // A new member does not count before it is a voter.
        let members = members.iter().filter(|member| self.state.counts(&member.name));
        let timestamps = timestamps.in_force.iter().flat_map(|now| &now.servers);
        let voters = self.state.config.iter().flat_map(|config| config.voters.iter().cloned());
        Setting {
            source: source.clone(),
            ack: *ack,
            members: members.map(party).collect(),
            timestamps: timestamps.map(|server| server.member.clone()).collect(),
            gone: voters.filter(|voter| self.is_gone(voter)).collect(),
            automatic,
        }
    }

    /// Whether a timestamp server's agent has registered with another state than the configured one.
    pub(crate) fn has_lost_state(&self, server: &ServerEntry) -> bool {
        let known = self.registered.get(&server.member).and_then(|known| known.timestamps);
        known.is_some_and(|server_state| server_state.instance != server.instance)
    }

    /// Whether the member votes with a log that its agent no longer has, and no change is replacing that (I16).
    pub(crate) fn has_lost_log(&self, member: &MemberName) -> bool {
        let mut voters = self.state.newest().into_iter().flat_map(|config| &config.voters);
        voters.any(|voter| voter.member == *member && self.is_gone(voter))
    }

    fn is_gone(&self, voter: &Voter) -> bool {
        let now = self.registered.get(&voter.member).and_then(|known| known.log);
        self.state.shortened.contains(voter)
            || now.is_some_and(|log| log.incarnation != voter.incarnation)
    }
}
