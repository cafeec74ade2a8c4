//! Computes the members' weights, using Cabinet's geometric scheme. [pure]
//!
//! Each member outweighs the next by the same ratio, chosen so that the `k` heaviest outweigh all others together, and
//! `k - 1` do not. So a COMMIT may need as few as `k` logs, never fewer, as without weights. Weights change the fence:
//! it needs more than half of the weight, instead of `n - k + 1` members. Any pair that can commit is a pair whose
//! loss is not survived, so the weights are as even as possible. With five members and `tolerate = 1`, the source
//! commits with the fastest other member, or else with any two. If the source is lost, failover works even with
//! another member down, unless that is the source's partner.
//!
//! Any loss that is tolerated without weights, including the source's, must be tolerated with them, or [`weigh`]
//! fails. Weights cost availability when the source is up and many other members are down; [`price`] names those.
//!
//! Weights are part of the policy, and change as it does: by a log record that is committed under both the old and the
//! new weights (I6). Nothing here reacts to measurements by itself.

use std::collections::BTreeMap;

use plimsoll_node::cluster::{DomainName, MemberName, QuorumConfig, QuorumPolicy, Voter};

use super::rule::commits;

/// More members than any cluster has, and weights that stay small numbers.
const MEMBERS_MAX: usize = 15;

/// A requested change of the weights.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Weighing {
    /// Keep the current order, or the absence of one.
    Stays,
    /// Every log counts the same.
    Equal,
    /// The first weighs the most.
    By(Vec<MemberName>),
}

impl Weighing {
    /// The order from now on; `None`: every log counts the same.
    pub fn instead_of(self, order: Option<Vec<MemberName>>) -> Option<Vec<MemberName>> {
        match self {
            Weighing::Stays => order,
            Weighing::Equal => None,
            Weighing::By(order) => Some(order),
        }
    }
}

/// No suitable weights exist.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoWeights {
    /// Too few members, or too many.
    #[error(
        "cannot assign weights to {members} members with tolerate = {tolerate}: a weighted quorum \
         needs tolerate of at least 1, at least {least} members, and at most {MEMBERS_MAX}. Use \
         equal weights with `plimsoll quorum set --weighted=false`"
    )]
    Members {
        members: usize,
        /// The number of members that may be lost.
        tolerate: usize,
        /// The minimum number of members.
        least: usize,
    },
    /// Writes would block on the loss of members that the unweighted policy tolerates.
    #[error(
        "too many members share one failure domain for a weighted quorum: writes would block \
         while {away} are down, but continue with equal weights. Use equal weights with `plimsoll \
         quorum set --weighted=false`"
    )]
    Domain {
        /// The smallest such set of members.
        away: String,
    },
}

/// The members of a weighted policy, the heaviest first.
pub fn order(rule: &QuorumPolicy) -> Option<Vec<MemberName>> {
    let mut order: Vec<&MemberName> = rule.weights()?.keys().collect();
    order.sort_by_key(|member| std::cmp::Reverse(rule.weight(member)));
    Some(order.into_iter().cloned().collect())
}

/// The same policy, with `voters` weighted by `order`. Voters that are not in `order` weigh least. If the policy has
/// domains, the first member of each domain ranks before the second of any: members that fail together should weigh
/// little together, and a COMMIT needs another domain anyway.
pub fn weigh(
    rule: &QuorumPolicy,
    voters: &[Voter],
    order: &[MemberName],
) -> Result<QuorumPolicy, NoWeights> {
    let (k, least) = (rule.members(), rule.domains());
    // Fewer members than domains that must have it never commit.
    let scheme = scheme(voters.len(), k.max(least))?;
    let mut members: Vec<&MemberName> = voters.iter().map(|voter| &voter.member).collect();
    members.sort_by_key(|member| {
        order.iter().position(|known| known == *member).unwrap_or(order.len())
    });
    let mut taken: BTreeMap<Option<&DomainName>, usize> = BTreeMap::new();
    let turn = |member| {
        let turn = taken.entry(rule.domain(member)).or_default();
        *turn += 1;
        (*turn, member)
    };
    let mut turns: Vec<(usize, &MemberName)> = members.into_iter().map(turn).collect();
    turns.sort_by_key(|(turn, _)| *turn);
    let weights = turns.into_iter().map(|(_, member)| member.clone()).zip(scheme).collect();
    let place = |voter: &Voter| Some((voter.member.clone(), rule.domain(&voter.member)?.clone()));
    let of = voters.iter().filter_map(place).collect();
    let rule = QuorumPolicy::Weighted { k, weights, least, of };
    let config = QuorumConfig { generation: 0, rule, voters: voters.to_vec() };
    if let Some(away) = worse(&config, may_be_lost) {
        return Err(NoWeights::Domain { away: away.join(", ") });
    }
    Ok(config.rule)
}

/// Whether the others can commit and recover every committed record, even if `lost` includes the source.
fn may_be_lost(config: &QuorumConfig, lost: &[&Voter]) -> bool {
    let is_lost = |voter: &Voter| lost.contains(&voter);
    commits(config, |voter| !is_lost(voter)) && !commits(config, is_lost)
}

/// The smallest set of members whose absence blocks COMMITs at `source` only because of the weights, if any.
pub fn price<'a>(config: &'a QuorumConfig, source: &MemberName) -> Option<Vec<&'a str>> {
    config.rule.weights()?;
    worse(config, |config, away| {
        let others = away.iter().all(|voter| voter.member != *source);
        others && commits(config, |voter| !away.contains(&voter))
    })
}

/// The smallest set of voters for which `may` holds without weights, but not with them.
fn worse(
    config: &QuorumConfig,
    may: impl Fn(&QuorumConfig, &[&Voter]) -> bool,
) -> Option<Vec<&str>> {
    let (equal, voters) = (config.unweighted(), config.voters.len().min(MEMBERS_MAX));
    let set = |bits: u32| -> Vec<&Voter> {
        let numbered = config.voters.iter().enumerate().take(voters);
        numbered.filter(|(at, _)| bits >> at & 1 == 1).map(|(_, voter)| voter).collect()
    };
    let sets = (0..1u32 << voters).map(set);
    let fewest = sets.filter(|set| may(&equal, set) && !may(config, set)).min_by_key(Vec::len)?;
    Some(fewest.into_iter().map(|voter| voter.member.as_str()).collect())
}

/// Weights for `members`, the greatest first: `k` of them can exceed half, and `k - 1` never do. Their sum is odd,
/// because of two equal halves neither could commit or fence the other.
fn scheme(members: usize, k: usize) -> Result<Vec<u32>, NoWeights> {
    let tolerate = k.saturating_sub(1);
    let least = tolerate * 2 + 1;
    let none = NoWeights::Members { members, tolerate, least };
    if tolerate == 0 || members < least || members > MEMBERS_MAX {
        return Err(none);
    }
    let fits = |weights: &[u32]| {
        let all: u32 = weights.iter().sum();
        let heaviest = |count: usize| weights.iter().take(count).sum::<u32>();
        all % 2 == 1 && heaviest(k) * 2 > all && heaviest(tolerate) * 2 < all
    };
    let differ = |weights: &Vec<u32>| weights.is_sorted_by(|one, next| one > next);
    let ratios = |scales: u32| {
        let each =
            move |part| (1..=scales).map(move |scale| (1.0 + f64::from(part) / 1000.0, scale));
        (1..1000).flat_map(each)
    };
    // Prefer small numbers, because operators read them.
    let all = ratios(12).chain(ratios(120));
    let mut weights = all.map(|(ratio, scale)| geometric(members, ratio, f64::from(scale)));
    weights.find(|weights| differ(weights) && fits(weights)).ok_or(none)
}

/// The last weighs `scale`, each one before it `ratio` times as much.
fn geometric(members: usize, ratio: f64, scale: f64) -> Vec<u32> {
    let mut weights = Vec::with_capacity(members);
    let mut weight = scale;
    for _ in 0..members {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "2^14 * 120 at most"
        )]
        weights.push(weight.round() as u32);
        weight *= ratio;
    }
    weights.reverse();
    weights
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_numbers_of_which_k_are_more_than_half() {
        assert_eq!(scheme(5, 2), Ok(vec![12, 10, 8, 7, 6]));
        assert_eq!(scheme(4, 2), Ok(vec![16, 14, 13, 12]), "s1 and s4 outweigh the others");
        for members in 1..=MEMBERS_MAX {
            for k in 0..=members + 1 {
                let Ok(weights) = scheme(members, k) else {
                    assert!(k < 2 || members < 2 * k - 1, "{k} of {members}");
                    continue;
                };
                let all: u32 = weights.iter().sum();
                let heavy = |count: usize| weights.iter().take(count).sum::<u32>();
                assert!(heavy(k) * 2 > all && heavy(k - 1) * 2 < all, "{k}: {weights:?}");
                assert!(weights.is_sorted_by(|one, next| one > next) && all < 100_000);
                assert!(all % 2 == 1, "two halves may weigh the same: {weights:?}");
            }
        }
    }

    #[test]
    fn whoever_comes_weighs_the_least_and_the_order_stays() {
        let name = |text: &&str| MemberName::new(*text).unwrap();
        let voter = |text: &&str| Voter {
            member: name(text),
            incarnation: wal::Incarnation::from_bytes([1; 16]),
        };
        let names = ["s1", "s2", "s3", "s4", "s5"];
        let voters: Vec<Voter> = names.iter().map(voter).collect();
        let by = ["s4", "s1", "s3", "s2"].map(|text| name(&text));
        let rule = weigh(&QuorumPolicy::Any { k: 2 }, &voters, &by).unwrap();
        let expected = ["s4", "s1", "s3", "s2", "s5"].map(|text| name(&text)).to_vec();
        assert_eq!(order(&rule), Some(expected.clone()));
        assert_eq!(weigh(&rule, &voters, &expected).as_ref(), Ok(&rule));
        assert_eq!(Weighing::Stays.instead_of(order(&rule)), Some(expected));
        let few = weigh(&rule, &voters[..2], &by).unwrap_err().to_string();
        assert!(few.contains("at least 3 members"), "{few}");
    }

    /// Two racks of two and one of one: any of them may be lost, though the source's has the two fastest.
    #[test]
    fn those_that_are_lost_together_weigh_little_together() {
        let name = |number: usize| MemberName::new(format!("s{number}")).unwrap();
        let voter = |number| Voter {
            member: name(number),
            incarnation: wal::Incarnation::from_bytes([1; 16]),
        };
        let (voters, order): (Vec<_>, Vec<_>) = (1..=5).map(|one| (voter(one), name(one))).unzip();
        let racks = |racks: [&str; 5]| {
            let racks = racks.map(|rack| DomainName::new(rack).unwrap());
            QuorumPolicy::Domains { k: 2, least: 2, of: order.iter().cloned().zip(racks).collect() }
        };
        let rule = weigh(&racks(["a", "a", "b", "b", "c"]), &voters, &order).unwrap();
        let weights: Vec<u64> = order.iter().map(|member| rule.weight(member)).collect();
        assert_eq!(weights, [12, 7, 10, 6, 8]);
        assert_eq!(weigh(&rule, &voters, &super::order(&rule).unwrap()), Ok(rule));
        let text =
            weigh(&racks(["a", "a", "a", "b", "c"]), &voters, &order).unwrap_err().to_string();
        assert!(text.contains("writes would block while s1, s2, s3 are down"), "{text}");
    }

    /// A build that does not know weights reads no rule that has them.
    #[test]
    fn the_words_of_a_rule_do_not_change() {
        let text = r#"{"weighted":{"k":2,"weights":{"s1":3},"least":0,"of":{}}}"#;
        let rule: QuorumPolicy = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&rule).unwrap(), text);
        serde_json::from_str::<QuorumPolicy>(r#"{"heavier":{"k":2}}"#).unwrap_err();
    }
}
