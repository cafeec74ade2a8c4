//! Computes the commit point from the members' reports, as a Raft leader does from its match indexes. [pure]

use std::collections::BTreeMap;

use plimsoll_node::cluster::{AckWhen, MemberName, QuorumConfig, Voter};
use wal::Lsn;

use super::rule;

/// One member's last report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Reported {
    /// Fsynced, and matched with this shipper (I15).
    pub flushed: Option<Lsn>,
    /// Applied to its server; `None` also for a witness.
    pub applied: Option<Lsn>,
}

/// Follows one epoch from its EpochStart on.
#[derive(Debug, Clone)]
pub struct Tracker {
    configs: Vec<QuorumConfig>,
    /// The same without weights, for `ack = "applied"`. A heavy member may be a witness, or its server may be down.
    appliers: Vec<QuorumConfig>,
    epoch_start: Lsn,
    source: MemberName,
    ack: AckWhen,
    reported: BTreeMap<Voter, Reported>,
    commit: Option<Lsn>,
    release: Option<Lsn>,
}

impl Tracker {
    /// An epoch of `source`, whose EpochStart is record `epoch_start`. Commit needs every one of
    /// `configs`.
    pub fn new(
        configs: Vec<QuorumConfig>,
        epoch_start: Lsn,
        source: MemberName,
        ack: AckWhen,
    ) -> Tracker {
        let (reported, appliers) = (BTreeMap::new(), unweighted(&configs));
        Tracker {
            configs,
            appliers,
            epoch_start,
            source,
            ack,
            reported,
            commit: None,
            release: None,
        }
    }

    /// Takes a member's report. Reports may overtake each other, so positions only grow.
    pub fn report(&mut self, voter: Voter, said: Reported) {
        let known = self.reported.entry(voter).or_default();
        known.flushed = known.flushed.max(said.flushed);
        known.applied = known.applied.max(said.applied);
        self.count();
    }

    /// From now on a commit needs every one of `configs` (I6: old and new during a joint change). A change that a
    /// newer one has superseded may still complete; it is then ignored.
    pub fn set_configs(&mut self, configs: Vec<QuorumConfig>) {
        let newest = |configs: &[QuorumConfig]| configs.last().map(|config| config.generation);
        if newest(&configs) < newest(&self.configs) {
            return;
        }
        (self.appliers, self.configs) = (unweighted(&configs), configs);
        self.count();
    }

    /// The configurations that a commit needs.
    pub fn configs(&self) -> &[QuorumConfig] {
        &self.configs
    }

    fn count(&mut self) {
        let flushed = |voter: &Voter| self.reported.get(voter)?.flushed;
        // Only a record of this epoch is counted. An older tail is committed with the EpochStart (I2).
        let commit =
            rule::committed_all(&self.configs, flushed).filter(|&lsn| lsn >= self.epoch_start);
        self.commit = self.commit.max(commit);
        let released = match self.ack {
            AckWhen::Flushed => self.commit,
            AckWhen::Applied => {
                rule::committed_all(&self.appliers, |voter| self.applied(voter)).min(self.commit)
            }
        };
        self.release = self.release.max(released);
    }

    /// Whether the commit point would move if `voter` alone reported `flushed`.
    pub fn waits_only_for(&self, voter: &Voter, flushed: Lsn) -> bool {
        let supposed = |one: &Voter| {
            if one == voter { Some(flushed) } else { self.reported.get(one)?.flushed }
        };
        rule::committed_all(&self.configs, supposed) > self.commit
    }

    /// The source has a transaction only after the ACK: it counts once the record is committed.
    fn applied(&self, voter: &Voter) -> Option<Lsn> {
        if voter.member == self.source {
            return self.commit;
        }
        self.reported.get(voter)?.applied
    }

    /// Committed up to here (I2). `None` until the EpochStart is.
    pub fn commit(&self) -> Option<Lsn> {
        self.commit
    }

    /// The source's COMMITs may return up to here: committed, and applied where `ack` asks for it.
    pub fn release(&self) -> Option<Lsn> {
        self.release
    }

    /// Voters that have not flushed `tail` yet (or not applied it, where `ack` asks for that).
    pub fn behind(&self, tail: Lsn) -> Vec<Voter> {
        let mut behind: Vec<Voter> = self
            .configs
            .iter()
            .flat_map(|config| &config.voters)
            .filter(|voter| {
                let said = self.reported.get(voter).copied().unwrap_or_default();
                let applied = self.ack == AckWhen::Applied && self.applied(voter) < Some(tail);
                said.flushed < Some(tail) || applied
            })
            .cloned()
            .collect();
        behind.sort();
        behind.dedup();
        behind
    }
}

fn unweighted(configs: &[QuorumConfig]) -> Vec<QuorumConfig> {
    configs.iter().map(QuorumConfig::unweighted).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use plimsoll_node::cluster::QuorumPolicy;

    fn voter(number: u8) -> Voter {
        let member = MemberName::new(format!("s{number}")).unwrap();
        Voter { member, incarnation: wal::Incarnation::from_bytes([number; 16]) }
    }

    fn any(k: usize, voters: &[u8]) -> QuorumConfig {
        let voters = voters.iter().map(|&number| voter(number)).collect();
        QuorumConfig { generation: 1, rule: QuorumPolicy::Any { k }, voters }
    }

    fn lsn(number: u64) -> Lsn {
        Lsn::new(number).unwrap()
    }

    fn flushed(number: u64) -> Reported {
        Reported { flushed: Lsn::new(number), applied: None }
    }

    fn tracker(ack: AckWhen) -> Tracker {
        Tracker::new(vec![any(2, &[1, 2, 3])], lsn(6), voter(1).member, ack)
    }

    #[test]
    fn an_older_tail_commits_only_with_the_epoch_start() {
        let mut tracker = tracker(AckWhen::Flushed);
        tracker.report(voter(1), flushed(6));
        tracker.report(voter(2), flushed(5));
        assert_eq!(tracker.commit(), None, "record 5 is on two members but is of an older epoch");
        tracker.report(voter(2), flushed(6));
        assert_eq!(tracker.commit(), Some(lsn(6)));
    }

    #[test]
    fn the_second_of_three_commits_and_another_incarnation_counts_for_nothing() {
        let mut tracker = tracker(AckWhen::Flushed);
        let stranger = Voter { incarnation: wal::Incarnation::from_bytes([9; 16]), ..voter(2) };
        tracker.report(voter(1), flushed(9));
        tracker.report(stranger, flushed(9));
        assert_eq!(tracker.commit(), None);
        tracker.report(voter(3), flushed(8));
        assert_eq!(tracker.commit(), Some(lsn(8)));
        assert_eq!(tracker.behind(lsn(9)), vec![voter(2), voter(3)]);
    }

    #[test]
    fn during_a_joint_change_both_rules_must_hold() {
        let mut tracker = tracker(AckWhen::Flushed);
        tracker.set_configs(vec![any(2, &[1, 2, 3]), any(2, &[1, 2, 4])]);
        tracker.report(voter(1), flushed(7));
        tracker.report(voter(3), flushed(7));
        assert_eq!(tracker.commit(), None, "the new rule has only one of its members");
        tracker.report(voter(4), flushed(7));
        assert_eq!(tracker.commit(), Some(lsn(7)));
    }

    #[test]
    fn a_change_that_was_given_up_does_not_come_back() {
        let mut tracker = tracker(AckWhen::Flushed);
        let numbered = |generation, config| QuorumConfig { generation, ..config };
        tracker.set_configs(vec![numbered(3, any(1, &[1])), numbered(4, any(1, &[1]))]);
        tracker.set_configs(vec![numbered(2, any(2, &[1, 2, 3]))]);
        tracker.report(voter(1), flushed(7));
        assert_eq!(tracker.commit(), Some(lsn(7)));
    }

    #[test]
    fn applied_counts_the_source_by_commit_and_waits_for_an_applier() {
        let mut tracker = tracker(AckWhen::Applied);
        tracker.report(voter(1), flushed(9));
        tracker.report(voter(2), flushed(9));
        assert_eq!((tracker.commit(), tracker.release()), (Some(lsn(9)), None));
        tracker.report(voter(3), Reported { flushed: Lsn::new(7), applied: Lsn::new(7) });
        assert_eq!(tracker.release(), Some(lsn(7)));
    }

    /// s1 and s2 alone are too light, and the heavy w3 never applies anything.
    #[test]
    fn whoever_applies_is_counted_and_not_weighed() {
        let mut config = any(2, &[1, 2, 3, 4]);
        let weights = config.voters.iter().map(|voter| voter.member.clone()).zip([3, 1, 3, 2]);
        let (weights, of) = (weights.collect(), BTreeMap::new());
        config.rule = QuorumPolicy::Weighted { k: 2, weights, least: 0, of };
        let mut tracker = Tracker::new(vec![config], lsn(6), voter(1).member, AckWhen::Applied);
        tracker.report(voter(1), flushed(9));
        tracker.report(voter(2), Reported { flushed: Lsn::new(9), applied: Lsn::new(9) });
        assert_eq!((tracker.commit(), tracker.release()), (None, None), "4 of 9");
        tracker.report(voter(3), flushed(8));
        assert_eq!((tracker.commit(), tracker.release()), (Some(lsn(8)), Some(lsn(8))));
    }

    proptest! {
        #[test]
        fn commit_and_release_only_grow_and_never_pass_a_quorum(
            reports in proptest::collection::vec((1u8..=3, 1u64..30, 0u64..30), 1..60)
        ) {
            let mut tracker = tracker(AckWhen::Applied);
            let mut best = [0u64; 4];
            let (mut commit, mut release) = (None, None);
            for (who, flushed, applied) in reports {
                let said = Reported { flushed: Lsn::new(flushed), applied: Lsn::new(applied) };
                tracker.report(voter(who), said);
                best[usize::from(who)] = best[usize::from(who)].max(flushed);
                let mut sorted = best[1..].to_vec();
                sorted.sort_unstable();
                let second = Lsn::new(sorted[1]).filter(|&second| second >= lsn(6));
                prop_assert_eq!(tracker.commit(), second);
                prop_assert!(tracker.commit() >= commit && tracker.release() >= release);
                prop_assert!(tracker.release() <= tracker.commit());
                (commit, release) = (tracker.commit(), tracker.release());
            }
        }
    }
}
