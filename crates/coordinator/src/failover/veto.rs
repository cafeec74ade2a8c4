//! When a source must not be replaced, because it has or takes commits that the log lacks (I19). Pure.

use std::time::Duration;

use plimsoll_replication::report::{Commits, Controls, Probe};

use super::cause::Cause;
use super::obstacle::{Doubt, Obstacle};
use crate::observed::cluster::Observed;

/// The controls, updated with what agents have registered and reported.
pub(crate) fn record(observed: Observed<'_>) -> Controls {
    let snapshot = observed.snapshot;
    let (mut controls, state) = (snapshot.controls.clone(), &snapshot.state);
    if snapshot.old.is_some() {
        return controls;
    }
    for (member, registration) in &snapshot.registered {
        controls.lost.remove(member);
        if let Some(server) = &registration.server {
            controls.servers.insert(member.clone(), format!("{}:{}", server.host, server.port));
        }
    }
    let (report, evidence) = (observed.source_report(), Evidence::of(observed));
    controls.external = report.map_or(controls.external, |report| report.external);
    controls.observe |= controls.external;
    controls.was_external |= controls.external;
    // No other member probes an external source, or logs in there.
    let external = controls.external.then_some(&state.source);
    controls.servers.retain(|member, _| state.member(member).is_some() && Some(member) != external);
    let scheduler = report.and_then(|report| report.event_scheduler);
    controls.event_scheduler = scheduler.or(controls.event_scheduler);
    let mark = report.and_then(|report| report.released.clone());
    if mark.is_some() && mark != controls.released {
        (controls.observe, controls.released) = (true, mark);
    }
    if let Some(gap) = report.and_then(|report| report.binlog_gap)
        && controls.binlog_gap.as_ref().is_none_or(|(_, known)| *known < gap)
    {
        controls.binlog_gap = Some((state.source.clone(), gap));
    }
    controls.never_protected &= controls.observe;
    let commits = match report.and_then(|report| report.commits) {
        Some(reported) => reported,
        None if evidence.probes.contains(&Probe::Unguarded) => Commits::Asynchronous,
        None => match controls.commits_at(&state.source) {
            Commits::AgentStopped if evidence.reachable == Some(false) => Commits::ServerStopped,
            recorded => recorded,
        },
    };
    controls.unprotected = (commits != Commits::Protected).then(|| (state.source.clone(), commits));
    controls
}

/// What is known about the COMMITs at the source's server.
pub(crate) struct Evidence {
    /// What the other members see when they log in there.
    probes: Vec<Probe>,
    /// Whether anyone reaches its port; `None` until all have tried.
    reachable: Option<bool>,
    /// Its agent reports as the source.
    agent_runs: bool,
    /// That agent has inspected the server.
    inspected: bool,
    /// Its agent has registered with this leader. Otherwise the server may have been released, and written
    /// to, while the cluster was down.
    registered: bool,
}

impl Evidence {
    pub fn of(observed: Observed<'_>) -> Evidence {
        let (source, report) = (observed.source(), observed.source_report());
        let members = observed.snapshot.state.members.iter();
        let probes =
            members.filter_map(|member| observed.live(&member.name)?.report.probe.as_ref());
        let probes = probes.filter(|(address, _)| Some(address) == observed.source_address());
        Evidence {
            probes: probes.map(|(_, probe)| probe.clone()).collect(),
            reachable: observed.reports.reached_by(source, Duration::ZERO, observed.now),
            agent_runs: report.is_some(),
            inspected: report.is_some_and(|report| report.commits.is_some()),
            registered: observed.reports.member(source).is_some(),
        }
    }

    /// The evidence that there would be after such a failure. The replicas' test logins predict their probes.
    pub fn after(observed: Observed<'_>, cause: Cause) -> Evidence {
        let (source, now) = (observed.source(), Evidence::of(observed));
        if cause != Cause::AgentDown {
            return Evidence { probes: Vec::new(), reachable: Some(false), ..now };
        }
        let replicas = observed
            .snapshot
            .state
            .members
            .iter()
            .filter(|member| member.has_server && member.name != *source);
        let probes = replicas.filter_map(|member| {
            Some(match &observed.live(&member.name)?.report.rehearsal.source_refusal {
                Some((at, error)) if at == source => Probe::Unknown(error.clone()),
                _ => Probe::Holding,
            })
        });
        Evidence {
            probes: probes.collect(),
            reachable: Some(true),
            agent_runs: false,
            inspected: false,
            ..now
        }
    }

    /// Whether another member has just logged in there, and seen COMMITs return.
    pub fn commits_return(&self) -> bool {
        self.probes.contains(&Probe::Committing)
    }

    /// Not even an operator may promote another server while this holds.
    pub fn still_commits(&self, observed: Observed<'_>) -> Option<Obstacle> {
        let seen = self.probes.contains(&Probe::Unguarded) || self.commits_return();
        let presumed = observed.snapshot.controls.commits_at(observed.source())
            == Commits::Asynchronous
            && self.reachable == Some(true)
            && !self.probes.contains(&Probe::ReadOnly);
        let (agent_runs, observes) = (self.agent_runs, observed.snapshot.controls.observe);
        (seen || presumed).then_some(Obstacle::StillCommits { agent_runs, observes })
    }

    /// Why the log may lack commits of a source that has failed by `cause`.
    pub fn doubt(&self, observed: Observed<'_>, cause: Cause) -> Option<Doubt> {
        let (controls, source) = (&observed.snapshot.controls, observed.source());
        let is_down =
            matches!(cause, Cause::ServerDown | Cause::HostLost | Cause::PromotionStalled);
        match controls.commits_at(source) {
            _ if controls.observe => Some(Doubt::ObserveMode),
            Commits::Asynchronous => Some(Doubt::Asynchronous),
            Commits::AgentStopped if self.has_not_shut_down(cause) => None,
            Commits::AgentStopped | Commits::ServerStopped => Some(Doubt::AgentStopped),
            Commits::Protected if is_down || self.inspected || controls.lost.contains(source) => {
                None
            }
            Commits::Protected => self.missing_probe(),
        }
    }

    /// Whether a server whose agent was stopped is known not to have shut down since. A server closes its port before
    /// it releases waiting COMMITs, so one that accepts connections and hangs has released none. On MySQL a waiting
    /// account statement has that effect, and also locks out the restarted agent.
    fn has_not_shut_down(&self, cause: Cause) -> bool {
        let holding = cause == Cause::AgentDown && self.probes.contains(&Probe::Holding);
        holding || self.registered && self.probes.contains(&Probe::Frozen)
    }

    /// `None` if a probe shows that the server has stopped committing.
    fn missing_probe(&self) -> Option<Doubt> {
        let mut doubt = Doubt::NotProbed;
        for probe in &self.probes {
            match probe {
                Probe::Holding => return None,
                Probe::ReadOnly | Probe::Frozen if self.registered => return None,
                Probe::Unknown(error) => doubt = Doubt::ProbeRefused(error.clone()),
                _ => {}
            }
        }
        Some(doubt)
    }
}
