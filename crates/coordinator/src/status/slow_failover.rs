//! The alarm for a promotion that takes long, or would.

use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::duration_text;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::MemberRole;
use tokio::time::Instant;

use crate::failover::{choose, duration};
use crate::observed::reports::{Entry, Reports};
use crate::observed::snapshot::Snapshot;

/// After less lag, the apply rate may still be that of another workload.
const LAG_MIN: Duration = Duration::from_secs(2);

/// `limit` is `coordinator.slow_failover`.
pub(crate) fn alarm(
    snapshot: &Snapshot,
    reports: &Reports,
    limit: Duration,
    now: Instant,
) -> Option<Coded> {
    let text = match being_promoted(snapshot, reports, now) {
        Some(entry) => running(&snapshot.state.source, entry, reports, now)?,
        None => expected(snapshot, reports, limit, now)?,
    };
    Some(Coded::new(Code::SLOW_FAILOVER, text))
}

fn being_promoted<'a>(
    snapshot: &Snapshot,
    reports: &'a Reports,
    now: Instant,
) -> Option<&'a Entry> {
    let entry = reports.member(&snapshot.state.source).filter(|entry| entry.live(now))?;
    let report = &entry.report;
    (report.role == MemberRole::Source && !report.serving).then_some(entry)
}

/// `None` on PostgreSQL, where the agent raises the alarm itself.
fn running(source: &MemberName, entry: &Entry, reports: &Reports, now: Instant) -> Option<String> {
    let applied = Some(entry.report.applying.applied?);
    let (records, (seconds, doubt)) =
        (reports.backlog(applied), duration::time_to_apply(reports, entry, applied));
    let doubt = doubt.map(|doubt| format!(" ({doubt})")).unwrap_or_default();
    (reports.lag(applied, now) >= LAG_MIN).then(|| {
        format!("{source} is being promoted, and takes writes after {records} more records, in about {seconds:.0} s{doubt}")
    })
}

fn expected(
    snapshot: &Snapshot,
    reports: &Reports,
    limit: Duration,
    now: Instant,
) -> Option<String> {
    // The wall clock only breaks ties.
    let best =
        choose::rank(snapshot, reports, now, 0).into_iter().find(|one| one.why_not.is_none())?;
    let lag = reports.lag(reports.has(&best.member, true), now);
    (best.seconds > limit.as_secs_f64() && lag >= LAG_MIN).then(|| {
        format!(
            "a failover would take about {:.0} s, more than slow_failover ({}): the best replica, {}, has {} records to apply",
            best.seconds,
            duration_text(limit),
            best.member,
            best.backlog
        )
    })
}
