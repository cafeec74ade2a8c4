//! Grows a cluster that takes members through `plimsoll join`: each becomes a voter when it has caught
//! up, and the third brings `tolerate = 1` and three timestamp servers.
//!
//! Every step is an ordinary joint change (I6) or change of timestamp servers (I10), and follows from
//! the stored state alone. The timestamp servers come last: once there are three, the quorum policy is
//! the operator's.

use plimsoll_node::cluster::{QuorumConfig, Voter};
use plimsoll_replication::quorum::weights::Weighing;

use super::{Asker, Command, Engine, Settings, Step, Wanted};

/// The fewest voters that survive the loss of one.
pub(super) const FULL: usize = 3;

impl Engine {
    /// Called at startup. The configuration file describes only how the cluster began, so growth is not
    /// reported as a difference.
    pub(crate) fn outgrow(&mut self, settings: &Settings) {
        self.grows = true;
        let state = &self.state;
        let timestamps = self.timestamp_servers_in_force().unwrap_or(settings.timestamps);
        let rule = state.newest().map_or(&state.rule, |config| &config.rule).clone();
        let grown = Settings {
            rule,
            source: state.source.clone(),
            members: state.members.clone(),
            timestamps,
            ..settings.clone()
        };
        self.differences = state.differences(&grown);
        // A degraded cluster may be down to one server, and gets three again when it is restored.
        if timestamps >= FULL || state.degraded.is_some() && state.members.len() >= FULL {
            self.timestamp_servers = self.timestamp_servers.max(timestamps).max(FULL);
        }
    }

    /// Starts the next step, if one is due. `ready`: the logs that have caught up.
    pub(crate) fn grow(&mut self, ready: &[Voter]) -> Vec<Command> {
        let (state, Some(config)) = (&self.state, self.settled_config()) else { return Vec::new() };
        // A log that was a voter before has been left out by an operator.
        let is_new = |voter: &&Voter| {
            !state.counts(&voter.member)
                && !state.is_left_out(&voter.member)
                && state.reached.iter().all(|(known, _)| known != *voter)
        };
        if let Some(member) = ready.iter().filter(is_new).find_map(|new| state.member(&new.member))
        {
            return self.try_change(Wanted::Added(member.clone()), ready);
        }
        let small = self.timestamp_servers_in_force() == Some(1) && state.degraded.is_none();
        if !small || config.voters.len() < FULL {
            return Vec::new();
        }
        if config.rule.members() < 2 {
            let wanted =
                Wanted::QuorumPolicy { tolerate: Some(1), domains: None, weights: Weighing::Stays };
            return self.try_change(wanted, ready);
        }
        self.timestamp_servers = FULL;
        let hosts = self.hosts();
        let up = hosts.iter().filter(|(host, _)| ready.iter().any(|voter| voter.member == *host));
        if up.count() < FULL || self.unregistered_shipper().is_some() {
            return Vec::new();
        }
        self.state.timestamps.follow(hosts);
        vec![self.save(), Command::Publish]
    }

    /// The active configuration, unless the members, the timestamp servers or the source are being changed.
    pub(super) fn settled_config(&self) -> Option<&QuorumConfig> {
        let state = &self.state;
        let settled = state.incoming.is_none()
            && state.timestamps.change.is_none()
            && state.granted.as_ref().is_some_and(|granted| granted.complete)
            && state.succession.as_ref().is_none_or(|last| last.step == Step::Open)
            && self.store_is_old().is_none();
        state.config.as_ref().filter(|_| settled)
    }

    pub(super) fn try_change(&mut self, wanted: Wanted, ready: &[Voter]) -> Vec<Command> {
        super::if_saved(self.change(Asker(0), wanted, ready))
    }

    fn timestamp_servers_in_force(&self) -> Option<usize> {
        self.state.timestamps.in_force.as_ref().map(|now| now.servers.len())
    }
}
