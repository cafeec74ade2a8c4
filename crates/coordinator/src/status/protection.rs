//! Whether a COMMIT returns only when the quorum has it.

use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::Protection;

use crate::engine::Step;
use crate::observed::cluster::Observed;

/// The last check counts for as long as it can take to find a source failed.
const CHECK_VALID_FOR: Duration = Duration::from_secs(20);

/// What the source's agent reports, and why it is unprotected.
pub(super) fn of(observed: Observed<'_>) -> (Protection, Vec<Coded>) {
    let source = observed.source();
    let report = observed.live(source).map(|entry| &entry.report);
    let reported = report.and_then(|report| Some((report.protection?, report.reasons.clone())));
    let (protection, reasons) = reported.unwrap_or_else(|| {
        let why = format!("the agent of the source {source} is not reporting");
        (Protection::Unprotected, vec![Coded::new(Code::UNPROTECTED_UNKNOWN, why)])
    });
    let is_unchecked = reasons.iter().all(|reason| reason.code == Code::UNPROTECTED_UNKNOWN);
    if is_unchecked && stays_protected(observed) {
        (Protection::Protected, Vec::new())
    } else {
        (protection, reasons)
    }
}

/// A failover interrupts the checks, but not the protection: a promoted server takes writes only once they wait (I18).
fn stays_protected(observed: Observed<'_>) -> bool {
    let Observed { snapshot, reports, now, .. } = observed;
    let is_promoting =
        snapshot.state.succession.as_ref().is_some_and(|last| last.step == Step::Opening);
    // Its agent, or the other members' probes, would put a bypass on record. The probes begin when the agent is missed.
    let is_watched =
        reports.member(observed.source()).is_some_and(|entry| entry.has_just_reported(now))
            || reports.doubted().is_some();
    let was_checked =
        reports.protected_at.is_some_and(|at| now.duration_since(at) < CHECK_VALID_FOR);
    observed.source_is_protected()
        && reports.failover_alarm().is_none()
        && (is_promoting || is_watched && was_checked)
}
