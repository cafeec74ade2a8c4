//! Decides whether a working source should hand over to a much faster server. Pure.
//!
//! This needs `coordinator.rebalance`, and a large advantage over a long time: each move stops writes for a
//! moment, and the measurements vary over the day.

use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use tokio::time::Instant;

use super::choose::Candidate;
use crate::observed::delays::{Delays, millis};
use crate::observed::snapshot::Snapshot;

/// COMMITs at the source must take this many times as long...
const SLOWER: u64 = 2;
/// ... and this much longer, because a smaller difference goes unnoticed.
const NOTICED_US: u64 = 2000;
/// The advantage must last this long.
const STEADY: Duration = Duration::from_secs(600);
/// The pause after any change of source.
const REST: Duration = Duration::from_secs(3600);

/// Since when another server would have been faster.
#[derive(Debug, Default)]
pub struct Rebalance(Option<Instant>);

impl Rebalance {
    /// The member to hand over to now, and why. `ranking`: the other members, the best first.
    pub fn check(
        &mut self,
        snapshot: &Snapshot,
        delays: &Delays<'_>,
        ranking: &[Candidate],
        (now, wall): (Instant, i64),
    ) -> Option<(MemberName, String)> {
        let state = &snapshot.state;
        let last = state.succession.as_ref().map(|last| wall.abs_diff(last.at));
        let rests = last.is_some_and(|ago| Duration::from_micros(ago) < REST);
        let here = delays.commit_beside(&state.source);
        let better = ranking.iter().filter(|one| one.why_not.is_none() && one.falls < 0.1);
        let better =
            better.filter_map(|one| Some((&one.member, delays.commit_beside(&one.member)?)));
        let best = better.min_by_key(|(_, there)| *there).zip(here).filter(|((_, there), here)| {
            !rests && *here > there * SLOWER && here - there > NOTICED_US
        });
        let Some(((to, there), here)) = best else {
            self.0 = None;
            return None;
        };
        let since = *self.0.get_or_insert(now);
        if now.duration_since(since) < STEADY {
            return None;
        }
        self.0 = None;
        let why = format!(
            "for {} minutes commit latency has been about {:.1} ms at {}, and would be {:.1} ms \
             at the new source",
            STEADY.as_secs() / 60,
            millis(here),
            state.source,
            millis(there)
        );
        Some((to.clone(), why))
    }
}
