//! One member of the status.

use std::time::Duration;

use plimsoll_node::explain::Coded;
use plimsoll_replication::report::phase::GONE;
use plimsoll_replication::report::{Durability, Flushing, MemberRole, ServerAddress, VoterStatus};

use super::risks::differences;
use super::{MemberStatus, ServerStatus, Voting};
use crate::database_engine::DatabaseEngine;
use crate::engine::Member;
use crate::failover::choose::Candidate;
use crate::failover::durability;
use crate::observed::cluster::Observed;
use crate::observed::reports::Entry;
use crate::observed::snapshot::Snapshot;

pub(super) fn status(
    member: &Member,
    observed: Observed<'_>,
    ranking: &[Candidate],
) -> MemberStatus {
    let Observed { snapshot, reports, now, .. } = observed;
    let registered = snapshot.registered.get(&member.name);
    let (standing, excluded) = voting(member, snapshot);
    let entry = reports.member(&member.name);
    let live = entry.is_some_and(|entry| entry.live(now));
    let age = entry.and_then(|entry| Some(now.duration_since(entry.reported_at?)));
    let report = entry.map(|entry| entry.report.clone()).unwrap_or_default();
    // The last report of a former source, dead or alive, may still claim that role.
    let role = age.and(Some(report.role)).filter(|role| *role != MemberRole::Source);
    let role = role.unwrap_or_else(|| expected_role(member, snapshot));
    let (applied, flushed) = (report.applied, report.flushed.map(|point| point.lsn));
    let has = if role == MemberRole::Witness { flushed } else { applied.map(|mark| mark.lsn) };
    // A server that is being promoted reports no applied record.
    let has = has.or(report.applying.applied);
    // Such as a server that is down or being seeded, or a PostgreSQL replica with a stale table.
    let is_unknown = has.is_none() && role != MemberRole::Witness;
    let lag = age.filter(|_| !is_unknown).map(|_| reports.backlog(has));
    let candidate = ranking.iter().find(|candidate| candidate.member == member.name);
    let (postgres, flushing) = (reports.postgres(member), report.flushing);
    let engine = member.has_server.then_some(DatabaseEngine::of_source(snapshot.state.log_format));
    MemberStatus {
        name: member.name.to_string(),
        role,
        standing,
        reason: excluded.map(|excluded| excluded.text),
        listen: member.listen.clone(),
        http: registered.map(|registered| registered.http.clone()),
        server: registered.and_then(|registered| registered.server.as_ref()).map(server),
        live,
        state: state(entry, age, live),
        written_lsn: report.written.map(|point| point.lsn.get()),
        flushed_lsn: flushed.map(wal::Lsn::get),
        applied_lsn: applied.map(|mark| mark.lsn.get()),
        applied_timestamp: applied.and_then(|mark| mark.timestamp).map(wal::Timestamp::bits),
        applied_timestamp_text: applied.and_then(|mark| Some(mark.timestamp?.to_string())),
        lag_records: lag,
        lag_seconds: lag.map(|_| reports.lag(has, now).as_secs_f64()),
        serving: live && report.serving,
        alarms: report.alarms,
        report_age_ms: age.map(|age| age.as_millis().try_into().unwrap_or(u64::MAX)),
        performance: report.performance,
        version: report.version,
        gtid: report.gtid,
        position: report.position,
        promotable: candidate.is_some_and(|candidate| candidate.why_not.is_none()),
        not_promotable: candidate.and_then(|candidate| candidate.why_not.clone()),
        findings: report.findings,
        promotion: report.promotion,
        differences: differences(reports, &member.name, &snapshot.state.source),
        pending_restart: report.drift.pending_restart,
        blocked: report.locked,
        replica_binlog: flushing.replica_binlog,
        flushes_relaxed: flushing.relaxed || flushing.marked && flushing.obstacle.is_none(),
        not_relaxed: not_relaxed(member, observed, flushing),
        seeding: report.seeding,
        engine: postgres.is_some().then_some(DatabaseEngine::Postgresql).or(engine),
        postgres,
        binlog: report.binlog.filter(|_| live),
    }
}

fn not_relaxed(member: &Member, observed: Observed<'_>, flushing: Flushing) -> Option<String> {
    let Observed { snapshot, reports, now, .. } = observed;
    let is_meant = member.has_server && snapshot.controls.durability == Durability::Quorum;
    (is_meant && !flushing.relaxed).then(|| {
        let refusal = durability::refusal(&member.name, snapshot, &snapshot.controls, reports, now);
        let other = "it is unprotected or not replicating";
        refusal.map(str::to_owned).or(flushing.obstacle).unwrap_or_else(|| other.to_owned())
    })
}

/// Its voter status, and why it is excluded.
pub(super) fn voting(member: &Member, snapshot: &Snapshot) -> (Voting, Option<Coded>) {
    match snapshot.view.member(&member.name).map(|view| &view.standing) {
        Some(VoterStatus::Counts) => (Voting::Counts, None),
        Some(VoterStatus::Unknown) => (Voting::Unknown, None),
        // The log reader.
        None => (Voting::Excluded, None),
        Some(VoterStatus::Joining) => (Voting::Joining, None),
        Some(VoterStatus::Excluded { code, reason }) => {
            (Voting::Excluded, Some(Coded::new(*code, reason.clone())))
        }
    }
}

fn state(entry: Option<&Entry>, age: Option<Duration>, live: bool) -> String {
    match (entry, age) {
        (None, _) => "not connected".to_owned(),
        (Some(Entry { connected: false, .. }), _) => GONE.to_owned(),
        (Some(_), None) => "starting".to_owned(),
        (Some(_), Some(age)) if !live => format!("silent for {:.0} s", age.as_secs_f64()),
        (Some(entry), Some(_)) => entry.report.state.clone(),
    }
}

fn server(server: &ServerAddress) -> ServerStatus {
    let flavor = server.flavor.clone();
    ServerStatus { host: server.host.clone(), port: server.port, flavor }
}

fn expected_role(member: &Member, snapshot: &Snapshot) -> MemberRole {
    if !member.has_server {
        MemberRole::Witness
    } else if member.name == snapshot.state.source {
        MemberRole::Source
    } else {
        MemberRole::Replica
    }
}
