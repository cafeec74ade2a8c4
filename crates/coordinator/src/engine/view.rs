//! The cluster as agents see it.

use std::collections::BTreeMap;

use plimsoll_node::cluster::{MemberName, Voter};
use plimsoll_node::explain::Code;
use plimsoll_replication::report::{MemberView, Registration, View, VoterStatus};

use super::{State, Step};

pub(super) fn view(
    state: &State,
    registered: &BTreeMap<MemberName, Registration>,
    revision: u64,
) -> View {
    let members = state.members.iter().map(|member| {
        let known = registered.get(&member.name);
        MemberView {
            member: member.name.clone(),
            incarnation: known.and_then(|known| known.log).map(|log| log.incarnation),
            listen: member.listen.clone(),
            http: known.map(|known| known.http.clone()),
            has_server: member.has_server,
            standing: voter_status(state, registered, &member.name),
            // The engine has no reports. This is filled in when the view is sent.
            reached: None,
        }
    });
    let at = |step| state.succession.as_ref().filter(|known| known.step == step);
    View {
        cluster: state.cluster,
        revision,
        source: state.source.clone(),
        epoch: state.epoch(),
        shipper: state.granted.as_ref().map(|granted| granted.shipper),
        complete: state.granted.as_ref().is_some_and(|granted| granted.complete),
        members: members.collect(),
        config: state.commit(),
        ack: state.ack,
        consumers: state.consumers.clone(),
        log_format: state.log_format,
        timestamps: state.timestamps.clone(),
        handover: at(Step::Closing).map(|known| known.to.clone()),
        succeeds: at(Step::Opening).map(|known| known.from.clone()),
        doubted: None,
        shortened: state.shortened.clone(),
        degraded: state.degraded.clone(),
        given_up: state.given_up.clone(),
    }
}

/// Whether the member's current log is a voter (I16).
pub(super) fn voter_status(
    state: &State,
    registered: &BTreeMap<MemberName, Registration>,
    name: &MemberName,
) -> VoterStatus {
    if state.leaves(name) {
        let reason = "it is being removed".to_owned();
        return VoterStatus::Excluded { code: Code::CHANGE_UNDER_WAY, reason };
    }
    let log = registered.get(name).and_then(|known| known.log);
    let voter = log.map(|log| Voter { member: name.clone(), incarnation: log.incarnation });
    let Some(config) = &state.config else {
        let seen = state.seen.iter().any(|known| known.member == *name);
        return if seen { VoterStatus::Counts } else { VoterStatus::Unknown };
    };
    if state.is_left_out(name) {
        let reason = format!(
            "an operator removed it from the quorum; add it again with `plimsoll member add`, or, \
             if no source is left, run `plimsoll promote --force --to {name}`"
        );
        return VoterStatus::Excluded { code: Code::CHANGE_REFUSED, reason };
    }
    if !state.counts(name) {
        let reason = "it is new, and becomes a voter once its agent runs and its log has caught up; \
             unless it was added with `plimsoll join`, run `plimsoll member add` for that";
        let reason = reason.to_owned();
        return VoterStatus::Excluded { code: Code::CHANGE_REFUSED, reason };
    }
    let Some(voter) = voter else {
        return VoterStatus::Counts;
    };
    if state.shortened.contains(&voter) {
        let reason = format!(
            "its log ends before a record that it once reported as flushed; stop its agent, \
             remove its log directory, start it, and run `plimsoll member replace {name}`"
        );
        return VoterStatus::Excluded { code: Code::LOG_SHORTENED, reason };
    }
    let joining = state.incoming.as_ref().is_some_and(|incoming| incoming.voters.contains(&voter));
    if config.voters.contains(&voter) {
        VoterStatus::Counts
    } else if joining {
        VoterStatus::Joining
    } else {
        let reason = format!("its log directory is new; run `plimsoll member replace {name}`");
        VoterStatus::Excluded { code: Code::LOG_NEW, reason }
    }
}
