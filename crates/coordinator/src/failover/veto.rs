//! When a source must not be replaced, because it has or takes commits that the log lacks (I19). Pure.

use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::{Commits, Controls, Details, MemberRole, Probe};
use tokio::time::Instant;

use super::detect::Cause;
use crate::observed::reports::Board;
use crate::observed::snapshot::Picture;

/// The controls, updated with what agents have registered and reported.
pub(crate) fn record(picture: &Picture, board: &Board, now: Instant) -> Controls {
    let (mut controls, state) = (picture.controls.clone(), &picture.state);
    if picture.old.is_some() {
        return controls;
    }
    for (member, registration) in &picture.registered {
        controls.lost.remove(member);
        if let Some(server) = &registration.server {
            controls.servers.insert(member.clone(), format!("{}:{}", server.host, server.port));
        }
    }
    controls.servers.retain(|member, _| state.member(member).is_some());
    let details = of_source(picture, board, now);
    let scheduler = details.and_then(|details| details.event_scheduler);
    controls.event_scheduler = scheduler.or(controls.event_scheduler);
    let mark = details.and_then(|details| details.released.clone());
    if mark.is_some() && mark != controls.released {
        (controls.observe, controls.released) = (true, mark);
    }
    controls.never_protected &= controls.observe;
    let commits = match details.and_then(|details| details.commits) {
        Some(reported) => reported,
        None if probes(picture, board, now).contains(&&Probe::Unguarded) => Commits::Asynchronous,
        None => match controls.commits_at(&state.source) {
            Commits::AgentStopped
                if board.reached_by(&state.source, Duration::ZERO, now) == Some(false) =>
            {
                Commits::ServerStopped
            }
            recorded => recorded,
        },
    };
    controls.unprotected = (commits != Commits::Protected).then(|| (state.source.clone(), commits));
    controls
}

/// What the source's agent reports now, in that role.
pub(super) fn of_source<'a>(
    picture: &Picture,
    board: &'a Board,
    now: Instant,
) -> Option<&'a Details> {
    let entry = board.member(&picture.state.source).filter(|entry| entry.live(now))?;
    (entry.report.as_ref()?.1.role == MemberRole::Source).then_some(&entry.details)
}

/// What the other members see at the source's server.
fn probes<'a>(picture: &Picture, board: &'a Board, now: Instant) -> Vec<&'a Probe> {
    let address = super::address(picture);
    let entries = picture.state.members.iter().filter_map(|member| board.member(&member.name));
    let probes = entries.filter(|entry| entry.live(now)).flat_map(|entry| &entry.details.probe);
    probes.filter(|(at, _)| Some(at) == address.as_ref()).map(|(_, probe)| probe).collect()
}

/// Why not even an operator may promote another server now: there would be two that commit.
pub(crate) fn manual(picture: &Picture, board: &Board, now: Instant) -> Option<Coded> {
    let probes = probes(picture, board, now);
    let source = &picture.state.source;
    let committing = probes.contains(&&Probe::Unguarded) || probes.contains(&&Probe::Committing);
    let presumed = picture.controls.commits_at(source) == Commits::Asynchronous
        && board.reached_by(source, Duration::ZERO, now) == Some(true)
        && !probes.contains(&&Probe::ReadOnly);
    (committing || presumed).then(|| {
        let text = match of_source(picture, board, now) {
            None => format!(
                "no failover: the server of {source} is up and commits without waiting for the \
                 cluster. Start its agent, which ships the missing transactions. To discard them \
                 instead, stop that server and run `plimsoll switchover`"
            ),
            Some(_) => format!(
                "no failover: the server of {source} is up, and may have committed transactions that \
                 the log lacks. Resolve its agent's alarms. To go on without them, stop that server \
                 with SIGKILL and run `plimsoll switchover`"
            ),
        };
        Coded::new(Code::SOURCE_MAY_COMMIT, text)
    })
}

/// Why a source that failed by `cause` is not replaced automatically.
pub(super) fn automatic(
    cause: Cause,
    picture: &Picture,
    board: &Board,
    now: Instant,
) -> Option<Coded> {
    let (controls, source) = (&picture.controls, &picture.state.source);
    if let Some(veto) = manual(picture, board, now) {
        return Some(veto);
    }
    if controls.paused && picture.view.handover.is_none() {
        let text = format!(
            "the source {source} has failed ({cause}), but automatic failover is paused: run `plimsoll resume` \
             or `plimsoll switchover`"
        );
        return Some(Coded::new(Code::NO_SUCCESSOR, text));
    }
    let probes = probes(picture, board, now);
    let why = match controls.commits_at(source) {
        _ if controls.observe => "the cluster is in observe mode".to_owned(),
        Commits::Asynchronous => "its COMMITs did not wait for the quorum".to_owned(),
        Commits::AgentStopped if not_shut_down(cause, &probes, board.member(source).is_some()) => {
            return None;
        }
        Commits::AgentStopped | Commits::ServerStopped => {
            "its agent was stopped first, and a server can answer OK to waiting COMMITs when it shuts down".to_owned()
        }
        Commits::Protected => {
            let inspected = of_source(picture, board, now).is_some_and(|now| now.commits.is_some());
            let down = matches!(cause, Cause::Server | Cause::Host | Cause::Stuck);
            if down || inspected || controls.lost.contains(source) {
                return None;
            }
            no_evidence(&probes, board.member(source).is_some())?
        }
    };
    let text = format!(
        "no automatic failover: the source {source} has failed ({cause}), but it may have committed \
         transactions that the log lacks: {why}. Bring its server and agent back, or stop its server and run \
         `plimsoll switchover` to go on without them"
    );
    Some(Coded::new(Code::SOURCE_MAY_COMMIT, text))
}

/// Whether a server whose agent was stopped is known not to have shut down since. A server closes its port before
/// it releases waiting COMMITs, so one that accepts connections and hangs has released none. On MySQL a waiting
/// account statement has that effect, and also locks out the restarted agent.
fn not_shut_down(cause: Cause, probes: &[&Probe], heard: bool) -> bool {
    let holding = cause == Cause::Agent && probes.contains(&&Probe::Holding);
    holding || heard && probes.contains(&&Probe::Frozen)
}

/// Why nobody can tell that the server has stopped committing. `heard`: this coordinator has heard its agent;
/// otherwise the server may have been freed, and written to, while the cluster was down.
fn no_evidence(probes: &[&Probe], heard: bool) -> Option<String> {
    let mut why =
        "no replica's agent has seen that its COMMITs wait for an acknowledgment".to_owned();
    for probe in probes {
        match probe {
            Probe::Holding => return None,
            Probe::ReadOnly | Probe::Frozen if heard => return None,
            Probe::Unknown(error) => {
                why = format!("the replicas' agents cannot log in there to check ({error})")
            }
            _ => {}
        }
    }
    Some(why)
}
