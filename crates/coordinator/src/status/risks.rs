//! The single failures after which writes would not resume by themselves, and how the servers differ.

use std::mem::discriminant;
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_replication::report::Rehearsal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::failover::analysis::{Question, against_commits, analyze};
use crate::failover::cause::Cause;
use crate::failover::obstacle::Obstacle;
use crate::failover::policy::Policy;
use crate::observed::cluster::Observed;
use crate::observed::reports::Reports;

/// Commits would wait for a log that is further behind, which may never catch up.
const LOG_LAG_MAX: Duration = Duration::from_secs(10);

/// One failure that the cluster would not survive now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Risk {
    /// The member that would fail.
    pub member: String,
    /// The failure, such as `the host of db1 is lost`.
    pub failure: String,
    /// Why writes would not resume.
    pub reason: String,
}

impl Risk {
    /// Leaves out the kinds of obstacles that are `known` already. `None` if none remains.
    fn new(
        member: &MemberName,
        failure: String,
        obstacles: &[Obstacle],
        known: &[Obstacle],
    ) -> Option<Risk> {
        let is_new =
            |one: &&Obstacle| known.iter().all(|known| discriminant(known) != discriminant(*one));
        let reasons: Vec<String> =
            obstacles.iter().filter(is_new).map(Obstacle::to_string).collect();
        (!reasons.is_empty()).then(|| Risk {
            member: member.to_string(),
            failure,
            reason: reasons.join("; "),
        })
    }
}

/// The source's first.
pub(super) fn risks(observed: Observed<'_>, policy: &Policy) -> Vec<Risk> {
    let (source, snapshot) = (observed.source(), observed.snapshot);
    let after = |cause| analyze(observed, policy, Question::Supposed(cause)).obstacles().to_vec();
    let host_lost = |member| format!("the host of {member} is lost");
    let mut risks = Vec::new();
    if snapshot.controls.external {
        // Its failover is the provider's.
        return Vec::new();
    }
    if let Some(first) = after(Cause::ServerDown).get(..1) {
        risks.push(Risk::new(source, format!("the source {source} fails"), first, &[]));
    } else {
        let (host, agent) = (after(Cause::HostLost), after(Cause::AgentDown));
        risks.push(Risk::new(source, host_lost(source), &host, &[]));
        risks.push(Risk::new(source, format!("the agent of {source} stops"), &agent, &host));
    }
    if !snapshot.controls.observe {
        let missing_already = missing_without(observed, None);
        for member in
            snapshot.state.members.iter().map(|one| &one.name).filter(|name| *name != source)
        {
            let missing = missing_without(observed, Some(member));
            risks.push(Risk::new(member, host_lost(member), &missing, &missing_already));
        }
    }
    risks.into_iter().flatten().collect()
}

/// What the source's commits would wait for without the host of `lost`.
fn missing_without(observed: Observed<'_>, lost: Option<&MemberName>) -> Vec<Obstacle> {
    let is_lost = |member: &MemberName| {
        Some(member) == lost
            || observed.source_report().is_some_and(|source| source.unreachable.contains(member))
    };
    let log_lags = |member: &MemberName| {
        let end = observed.live(member).and_then(|entry| Some(entry.report.flushed?.lsn));
        member != observed.source() && observed.reports.lag(end, observed.now) > LOG_LAG_MAX
    };
    let is_quorum = |one: &Obstacle| matches!(one, Obstacle::NoQuorum(_));
    // The timestamp server beside a lagging log still works.
    let mut missing = against_commits(observed, |one| is_lost(one) || log_lags(one));
    missing.retain(is_quorum);
    missing.extend(against_commits(observed, is_lost).into_iter().filter(|one| !is_quorum(one)));
    missing
}

fn rehearsal<'a>(reports: &'a Reports, member: &MemberName) -> Option<&'a Rehearsal> {
    reports.member(member).map(|entry| &entry.report.rehearsal)
}

/// How the server of `member` differs from the source's.
pub(super) fn differences(
    reports: &Reports,
    member: &MemberName,
    source: &MemberName,
) -> Vec<String> {
    let more = reports
        .member(member)
        .filter(|_| member != source)
        .map(|entry| &entry.report.drift.differences);
    let Some((own, source)) = rehearsal(reports, member).zip(rehearsal(reports, source)) else {
        return Vec::new();
    };
    let differ = |(name, value): (&String, &String)| {
        let other = source.settings.get(name).filter(|other| *other != value)?;
        let effect = match name.as_str() {
            "version" => "; DDL from a newer source can stop an older replica",
            "wal_log_hints" => {
                "; until it has restarted with 'on', a server cannot be rewound, and a failover from it needs a rebuild"
            }
            _ => "",
        };
        Some(format!("{name}: '{value:.200}', but '{other:.200}' at the source{effect}"))
    };
    own.settings.iter().filter_map(differ).chain(more.into_iter().flatten().cloned()).collect()
}
