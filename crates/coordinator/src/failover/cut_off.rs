//! Decides when a source that reports, but reaches no quorum, counts as failed. Pure.
//!
//! Each agent reports the members that it cannot connect to, and they do not all find that out at the same moment. So
//! when a whole network fails or returns, a replica can seem better connected than the source for a few seconds.

use std::time::Duration;

use tokio::time::Instant;

use super::analysis::why_cut_off;
use super::policy::Policy;
use crate::observed::cluster::Observed;

/// While nothing commits, each agent has tried all its connections again by then.
const CONFIRMED_AFTER: Duration = Duration::from_secs(6);

#[derive(Debug, Default)]
pub(super) struct CutOff {
    /// While the source reaches no quorum: whether a member with a server does, and since when both are so.
    seen: Option<(bool, Instant)>,
}

impl CutOff {
    pub fn check(&mut self, observed: Observed<'_>) {
        let reaches_quorum = |member| why_cut_off(observed, member, None).is_none();
        // The clients of an unprotected source do not need the quorum.
        let is_cut_off = observed.source_is_protected()
            && observed.source_report().is_some()
            && !observed.reports.commits(observed.now)
            && !reaches_quorum(observed.source());
        let mut members = observed.snapshot.state.members.iter();
        let has_better = is_cut_off
            && members.any(|one| {
                one.has_server && observed.live(&one.name).is_some() && reaches_quorum(&one.name)
            });
        let unchanged = self.seen.filter(|(had_better, _)| *had_better == has_better);
        self.seen = is_cut_off.then(|| unchanged.unwrap_or((has_better, observed.now)));
    }

    /// `still`: how long nothing has been committed.
    pub fn is_confirmed(&self, still: Duration, policy: &Policy, now: Instant) -> bool {
        still >= policy.agent_grace
            && self.seen.is_some_and(|(_, since)| now.duration_since(since) >= CONFIRMED_AFTER)
    }
}
