//! Whether a client can commit (I28), and the alarms that explain why not.

use std::time::Duration;

use plimsoll_node::cluster::Voter;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::{Commits, MemberRole, Report, ServerFault};
use tokio::time::Instant;

use crate::failover::veto::Evidence;
use crate::observed::cluster::Observed;
use crate::observed::reports::Entry;

/// With these, the source's agent itself says why COMMITs wait.
const OWN_ALARMS: [Code; 3] = [Code::QUORUM_LACKS, Code::NO_TIMESTAMP, Code::COMMITS_STUCK];
/// An agent whose link to the leader fails has found a relay by then.
const REPORT_VALID_FOR: Duration = Duration::from_secs(9);
/// Members may report a dead source's last commits so much later.
const REPORT_DELAY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Health {
    pub can_commit: bool,
    pub alarms: Vec<Coded>,
}

/// At the source, and through each router.
pub(super) fn judge(observed: Observed<'_>) -> Health {
    let mut health = at_source(observed);
    if health.can_commit {
        let is_live = |member: &_| observed.live(member).is_some();
        for (peer, why) in observed.reports.routers.problems(observed.now, is_live) {
            let text =
                format!("new clients cannot write through the router on {}: {why}", peer.ip());
            health.alarms.push(Coded::new(Code::ROUTER_UNUSABLE, text));
            health.can_commit = false;
        }
    }
    health
}

pub(crate) fn at_source(observed: Observed<'_>) -> Health {
    let source = observed.source();
    let Some(entry) = observed.live(source).or_else(|| still_ships(observed)) else {
        // Only its link to this leader may be cut.
        let last = observed.reports.member(source).and_then(|entry| measured(&entry.report));
        let can_commit = last.is_none()
            && observed.reports.commits_steadily(observed.now)
            && Evidence::of(observed).commits_return();
        return Health { can_commit, alarms: Vec::new() };
    };
    let report = &entry.report;
    // A member that was just promoted still reports that it serves as a replica.
    let writable = report.role == MemberRole::Source && report.serving;
    let waits = !report.waiting_for.is_empty()
        || report.alarms.iter().any(|one| OWN_ALARMS.contains(&one.code));
    if !writable || waits || report.health.as_ref().is_some_and(|health| health.unchecked) {
        return Health::default();
    }
    let problem = measured(report).or_else(|| reported(observed, report));
    let mut alarms = Vec::from_iter(problem.map(|problem| problem.of(source)));
    let can_commit = alarms.is_empty();
    let warning = report.health.as_ref().and_then(|health| health.warning.as_ref());
    alarms.extend(warning.map(|text| Coded::new(Code::COMMITS_STUCK, text).of(source)));
    let blocked = report.health.as_ref().and_then(|health| health.blocked.as_ref());
    alarms.extend(blocked.map(|why| {
        Coded::new(Code::SOURCE_STALLED, format!("only some clients commit: {why}")).of(source)
    }));
    alarms.extend(slow(report).map(|alarm| alarm.of(source)));
    Health { can_commit, alarms }
}

/// The source's last report, if the other members show that its agent has gone on since.
fn still_ships(observed: Observed<'_>) -> Option<&Entry> {
    observed.reports.member(observed.source()).filter(|entry| {
        entry.reported_at.is_some_and(|at| observed.now - at < REPORT_VALID_FOR)
            && commits_since(observed, entry.reported_at)
            && observed.reports.commits_steadily(observed.now)
    })
}

/// Whether the source has gone on committing since these voters last reported. Then they have only lost the leader.
pub(super) fn still_acknowledge(observed: Observed<'_>, voters: &[Voter]) -> bool {
    let reported =
        voters.iter().filter_map(|voter| observed.reports.member(&voter.member)?.reported_at);
    observed.source_health().is_some() && commits_since(observed, reported.max())
}

fn commits_since(Observed { reports, now, .. }: Observed<'_>, reported: Option<Instant>) -> bool {
    reports.commits(now) && reports.grew() > reported.map(|at| at + REPORT_DELAY)
}

fn measured(report: &Report) -> Option<Coded> {
    let health = report.health.as_ref()?;
    let code =
        if health.fault == ServerFault::None { Code::SOURCE_STALLED } else { Code::COMMITS_STUCK };
    Some(Coded::new(code, health.problem.as_ref()?))
}

/// What the agent knows without a probe.
fn reported(observed: Observed<'_>, report: &Report) -> Option<Coded> {
    let snapshot = observed.snapshot;
    let asynchronous = snapshot.controls.observe
        || snapshot.state.bypasses_quorum
        || report.commits == Some(Commits::Asynchronous);
    let why = match &report.locked {
        _ if report.gone => "the server is down or commits nothing",
        Some(lock) => lock,
        None if report.log_stalled => "nothing has been committed to the log for 3 s",
        None if !report.dump_lost || asynchronous => return None,
        None if snapshot.state.log_format.is_postgres() => {
            "COMMITs wait: the agent has lost its replication connection"
        }
        None => "COMMITs wait: the agent has lost its binlog connection",
    };
    Some(Coded::new(Code::SOURCE_STALLED, why))
}

fn slow(report: &Report) -> Option<Coded> {
    let health = report.health.as_ref().filter(|health| health.fault == ServerFault::Slow)?;
    let text = format!(
        "COMMITs take about {:.1} s, and the server is not busy: check its disks, or run `plimsoll switchover`",
        health.slow_commit_ms as f64 / 1000.0
    );
    Some(Coded::new(Code::SOURCE_SLOW, text))
}
