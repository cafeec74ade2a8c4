//! Estimates the COMMIT latency with another source, and orders the members for quorum weights. Pure.
//!
//! It uses the members' measurements ([`plimsoll_replication::performance`]). The server first writes its
//! binlog to disk, which takes as long as its agent's fsync. Each member then has the transaction after a
//! round trip and an fsync, and the COMMIT returns when a quorum has it.

use plimsoll_node::cluster::{MemberName, QuorumConfig, Voter};
use plimsoll_replication::performance::Performance;
use plimsoll_replication::quorum::{rule, weights};
use tokio::time::Instant;

use crate::engine::State;
use crate::observed::reports::Reports;
use crate::observed::snapshot::Snapshot;

/// A member is reported if it is this much faster than one with more weight. Smaller ratios vary over the day.
const FASTER: f64 = 1.5;
/// A smaller difference goes unnoticed, and is not reported either.
const NOTICED_US: u64 = 500;

#[derive(Clone, Copy)]
pub struct Delays<'a> {
    snapshot: &'a Snapshot,
    reports: &'a Reports,
    now: Instant,
}

impl<'a> Delays<'a> {
    pub fn new(snapshot: &'a Snapshot, reports: &'a Reports, now: Instant) -> Delays<'a> {
        Delays { snapshot, reports, now }
    }

    fn of(&self, member: &MemberName) -> Option<&'a Performance> {
        let entry = self.reports.member(member).filter(|entry| entry.live(self.now))?;
        Some(&entry.report.performance)
    }

    /// Microseconds until `member` has on disk what `source` ships; `None` where that was not measured.
    fn until_flushed(&self, source: &MemberName, member: &MemberName) -> Option<u64> {
        let flush = self.of(member)?.flush?.half_us;
        if source == member {
            return Some(flush);
        }
        let trip = self.of(source)?.trips_us.get(member)?;
        Some(flush.saturating_add(*trip))
    }

    /// Microseconds for a COMMIT at `to` if the current source is lost. `None` if measurements are missing.
    pub(crate) fn commit_at(&self, to: &MemberName) -> Option<u64> {
        self.commit_without(to, Some(&self.snapshot.state.source))
    }

    /// The same with all members up, including the current source.
    pub(crate) fn commit_beside(&self, at: &MemberName) -> Option<u64> {
        self.commit_without(at, None)
    }

    fn commit_without(&self, to: &MemberName, lost: Option<&MemberName>) -> Option<u64> {
        let at = |voter: &Voter| {
            self.until_flushed(to, &voter.member).filter(|_| Some(&voter.member) != lost)
        };
        let configs = self.snapshot.state.commit();
        let each = configs.iter().map(|config| rule::first_quorum(config, at));
        let quorum = each.collect::<Option<Vec<u64>>>()?.into_iter().max()?;
        let own = self.of(to)?;
        Some(quorum.saturating_add(own.flush?.half_us).saturating_add(own.answer_us.unwrap_or(0)))
    }

    /// The order for weighting the voters. Existing weights keep their order unless something is wrong with
    /// them, so that a repeated request changes nothing although measurements vary. Otherwise the source
    /// comes first, then the members by flush latency, then those without measurements. `None` if none has
    /// any.
    pub fn order(&self) -> Option<Vec<MemberName>> {
        let source = &self.snapshot.state.source;
        let config = self.snapshot.state.newest()?;
        let known = weights::order(&config.rule).filter(|_| self.misweighed().is_none());
        if known.is_some() {
            return known;
        }
        let delay = |voter: &Voter| self.until_flushed(source, &voter.member);
        let others = || config.voters.iter().filter(|voter| voter.member != *source);
        others().find_map(delay)?;
        let mut order: Vec<&Voter> = others().collect();
        order.sort_by_key(|voter| delay(voter).unwrap_or(u64::MAX));
        let order = order.into_iter().map(|voter| voter.member.clone());
        Some(std::iter::once(source.clone()).chain(order).collect())
    }

    /// Why the weights should be recomputed. `None` also if the policy has no weights.
    pub(crate) fn misweighed(&self) -> Option<String> {
        let slower = || self.slower_and_heavier(self.snapshot.state.newest()?);
        let what = outweighed(&self.snapshot.state).or_else(slower)?;
        Some(format!("{what}: {REWEIGH_ADVICE}"))
    }

    fn slower_and_heavier(&self, config: &QuorumConfig) -> Option<String> {
        let (source, rule) = (&self.snapshot.state.source, &config.rule);
        // A member weighs less if it shares a failure domain with a heavier one, so compare only members of
        // the same domain, or of the same rank in theirs.
        let beside = |one: &MemberName| {
            let heavier = |other: &&Voter| {
                let other = &other.member;
                rule.domain(other) == rule.domain(one) && rule.weight(other) > rule.weight(one)
            };
            config.voters.iter().filter(heavier).count()
        };
        let alike = |one: &MemberName, other: &MemberName| {
            rule.domain(one) == rule.domain(other) || beside(one) == beside(other)
        };
        let others =
            || config.voters.iter().map(|voter| &voter.member).filter(|one| *one != source);
        let pairs = others().flat_map(|light| others().map(move |heavy| (light, heavy)));
        let mut wrong = pairs.filter_map(|(light, heavy)| {
            let fast = self.until_flushed(source, light)?;
            let slow = self.until_flushed(source, heavy)?;
            #[expect(clippy::cast_precision_loss, reason = "an estimate")]
            let better =
                slow.saturating_sub(fast) > NOTICED_US && slow as f64 > fast as f64 * FASTER;
            let lighter = rule.weight(light) < rule.weight(heavy) && alike(light, heavy);
            (lighter && better).then(|| {
                format!(
                    "{light} stores a transaction in {:.1} ms but has less weight than {heavy}, \
                     which takes {:.1} ms",
                    millis(fast),
                    millis(slow)
                )
            })
        });
        wrong.next()
    }
}

pub const REWEIGH_ADVICE: &str =
    "`plimsoll quorum set --weighted` recomputes the weights from current measurements";

/// Reports a source that is not the heaviest member, as after a change of source. `None` also if the policy
/// has no weights.
pub fn outweighed(state: &State) -> Option<String> {
    let (source, config) = (&state.source, state.newest()?);
    let weight = |voter: &&Voter| config.rule.weight(&voter.member);
    let heaviest = config.voters.iter().max_by_key(weight)?;
    let text = format!("{source} is the source but has less weight than {}", heaviest.member);
    (weight(&heaviest) > config.rule.weight(source)).then_some(text)
}

#[expect(clippy::cast_precision_loss, reason = "an estimate")]
pub fn millis(micros: u64) -> f64 {
    micros as f64 / 1000.0
}
