use std::collections::BTreeSet;

use proptest::prelude::*;
use wal::{Incarnation, Lsn};

use super::*;
use crate::quorum::weights::{price, weigh};

fn voter(member: usize, life: u8) -> Voter {
    let member = MemberName::new(format!("s{}", member + 1)).unwrap();
    Voter { member, incarnation: Incarnation::from_bytes([life; 16]) }
}

fn any(k: usize, members: &[usize]) -> QuorumConfig {
    let voters = members.iter().map(|&member| voter(member, 0)).collect();
    QuorumConfig { generation: 1, rule: QuorumPolicy::Any { k }, voters }
}

fn lsn(number: u64) -> Lsn {
    Lsn::new(number).unwrap()
}

/// Members of a universe as a bit set.
fn within(set: u32, voter: &Voter, universe: &[Voter]) -> bool {
    universe.iter().position(|known| known == voter).is_some_and(|bit| set >> bit & 1 == 1)
}

fn commits(config: &QuorumConfig, set: u32, universe: &[Voter]) -> bool {
    committed(config, |voter| within(set, voter, universe).then_some(Lsn::FIRST)).is_some()
}

fn fences(config: &QuorumConfig, set: u32, universe: &[Voter]) -> bool {
    let promised = universe.iter().filter(|voter| within(set, voter, universe)).cloned().collect();
    fenced(config, &promised)
}

#[test]
fn the_greatest_lsn_that_k_have() {
    let table: [(usize, [Option<u64>; 4], Option<u64>); 8] = [
        (1, [Some(9), Some(7), None, None], Some(9)),
        (2, [Some(9), Some(7), None, None], Some(7)),
        (3, [Some(9), Some(7), None, None], None),
        (2, [Some(5), Some(5), Some(5), Some(5)], Some(5)),
        (4, [Some(5), Some(6), Some(7), Some(4)], Some(4)),
        (3, [Some(5), Some(6), Some(7), Some(4)], Some(5)),
        (0, [Some(5), Some(6), Some(7), Some(4)], None),
        (5, [Some(5), Some(6), Some(7), Some(4)], None),
    ];
    for (k, points, expected) in table {
        let config = any(k, &[0, 1, 2, 3]);
        let found = committed(&config, |voter| {
            let index = config.voters.iter().position(|known| known == voter).unwrap();
            points[index].map(lsn)
        });
        assert_eq!(found, expected.map(lsn), "any({k}) of {points:?}");
    }
}

#[test]
fn a_joint_change_needs_both() {
    let old = any(2, &[0, 1, 2]);
    let new = any(2, &[1, 2, 3]);
    let flushed = |voter: &Voter| match voter.member.as_str() {
        "s1" => Some(lsn(9)),
        "s2" => Some(lsn(8)),
        "s3" => None,
        _ => Some(lsn(3)),
    };
    assert_eq!(committed(&old, flushed), Some(lsn(8)));
    assert_eq!(committed(&new, flushed), Some(lsn(3)));
    assert_eq!(committed_all(&[old, new], flushed), Some(lsn(3)));
    assert_eq!(committed_all(&[], flushed), None);
}

#[test]
fn another_life_of_a_member_counts_for_nothing() {
    let config = any(2, &[0, 1, 2]);
    let promised: BTreeSet<Voter> = [voter(0, 0), voter(1, 7), voter(2, 7)].into();
    assert!(!fenced(&config, &promised));
    let counted = |voter: &Voter| (voter.incarnation.bytes()[0] == 7).then_some(Lsn::FIRST);
    assert_eq!(committed(&config, counted), None);
}

#[test]
fn no_config_fences_nothing() {
    assert!(!fenced_all(&[], &BTreeSet::new()));
    assert!(!fenced(&any(0, &[0, 1]), &[voter(0, 0), voter(1, 0)].into()));
    assert!(!fenced(&any(9, &[0, 1]), &BTreeSet::new()));
}

#[test]
fn says_for_whom_it_waits() {
    let config = any(2, &[0, 1, 2]);
    let there =
        |names: &'static [&str]| move |voter: &Voter| names.contains(&voter.member.as_str());
    let text = |missing: Option<Missing>| missing.map(|missing| missing.to_string());
    assert_eq!(text(missing_for_commit(&config, there(&["s1", "s2"]))), None);
    assert_eq!(text(missing_for_commit(&config, there(&["s1"]))).as_deref(), Some("1 of s2, s3"));
    assert_eq!(text(missing_for_commit(&config, there(&[]))).as_deref(), Some("2 of s1, s2, s3"));
    assert_eq!(text(missing_for_fence(&any(1, &[0, 1]), there(&["s1"]))).as_deref(), Some("s2"));
    assert_eq!(
        text(missing_for_commit(&any(3, &[0, 1]), there(&["s1"]))).as_deref(),
        Some("s2 (and 1 more than there are)")
    );
}

#[test]
fn refuses_rules_that_cannot_work() {
    assert_eq!(check(&any(1, &[0])), Ok(()));
    assert_eq!(check(&any(3, &[0, 1, 2])), Ok(()));
    assert_eq!(check(&any(0, &[0])), Err(Error::Impossible { k: 0, voters: 1, most: 0 }));
    assert_eq!(check(&any(4, &[0, 1, 2])), Err(Error::Impossible { k: 4, voters: 3, most: 2 }));
    assert_eq!(check(&any(1, &[0, 1, 0])), Err(Error::Twice(voter(0, 0).member)));
    assert_eq!(
        in_words(&any(2, &[0, 1, 2])),
        "2 of s1, s2, s3 flushed (1 may be lost, 1 may be down)"
    );
}

/// `k` of the members, in `least` domains; `places` has each one's.
fn domains(k: usize, least: usize, members: &[usize], places: &[usize]) -> QuorumConfig {
    let QuorumConfig { voters, .. } = any(k, members);
    let place = |place: &usize| DomainName::new(format!("rack-{place}")).unwrap();
    let of = voters.iter().map(|voter| voter.member.clone()).zip(places.iter().map(place));
    QuorumConfig {
        generation: 1,
        rule: QuorumPolicy::Domains { k, least, of: of.collect() },
        voters,
    }
}

/// Every way for `n` members to stand in domains, the names of both left aside.
fn shapes(n: usize) -> Vec<Vec<usize>> {
    let shape = |borders: u32| -> Vec<usize> {
        (0..n).map(|member| (borders & ((1 << member) - 1)).count_ones() as usize).collect()
    };
    let crowds = |shape: &Vec<usize>| -> Vec<usize> {
        (0..n).map(|place| shape.iter().filter(|one| **one == place).count()).collect()
    };
    let once = |shape: &Vec<usize>| crowds(shape).is_sorted_by(|a, b| a >= b);
    (0..1u32 << (n - 1)).map(shape).filter(once).collect()
}

/// The same rule with logs that weigh.
fn weighing(config: &QuorumConfig, weights: &[u32]) -> QuorumConfig {
    let names = config.voters.iter().map(|voter| voter.member.clone());
    let (k, least) = (config.rule.members(), config.rule.domains());
    let of =
        names.clone().filter_map(|name| Some((name.clone(), config.rule.domain(&name)?.clone())));
    let of = of.collect();
    let weights = names.zip(weights.iter().copied()).collect();
    QuorumConfig { rule: QuorumPolicy::Weighted { k, weights, least, of }, ..config.clone() }
}

/// Every way for `n` members to weigh 0 to 3.
fn weights(n: usize) -> impl Iterator<Item = Vec<u32>> {
    (0..4u32.pow(u32::try_from(n).unwrap()))
        .map(move |digits| (0..n).map(|member| digits >> (2 * member) & 3).collect())
}

/// Every rule for `n` members.
fn rules(n: usize) -> Vec<QuorumConfig> {
    let members: Vec<usize> = (0..n).collect();
    let mut rules: Vec<QuorumConfig> = (1..=n).map(|k| any(k, &members)).collect();
    for shape in shapes(n) {
        for (k, least) in (1..=n).flat_map(|k| (1..=shape[n - 1] + 1).map(move |least| (k, least)))
        {
            rules.push(domains(k, least, &members, &shape));
        }
    }
    // Those that are given out, with every rule beside; and where there are few members all others, too.
    let order: Vec<MemberName> = members.iter().map(|member| voter(*member, 0).member).collect();
    let scheme = |config: &QuorumConfig| {
        let rule = weigh(&config.rule, &config.voters, &order).ok()?;
        Some(QuorumConfig { rule, ..config.clone() })
    };
    let mut weighed: Vec<QuorumConfig> = rules.iter().filter_map(scheme).collect();
    if n <= 4 {
        let of = |k| weights(n).map(move |weights| (k, weights));
        let all = (1..=n).flat_map(of);
        weighed.extend(all.map(|(k, weights)| weighing(&any(k, &members), &weights)));
        weighed.retain(|config| check(config).is_ok());
    }
    rules.extend(weighed);
    assert!(rules.iter().all(|config| check(config) == Ok(())));
    rules
}

/// Sets of up to seven members, each a bit.
type Sets = u128;

fn sets(n: usize, of: impl Fn(u32) -> bool) -> Sets {
    (0..1u32 << n).filter(|set| of(*set)).fold(0, |sets, set| sets | 1 << set)
}

/// A commit quorum and a fence without a common member.
fn apart(n: usize, commits: Sets, fences: Sets) -> Option<(u32, u32)> {
    let all = || 0..1u32 << n;
    let fence = all().filter(|set| fences >> set & 1 == 1);
    let mut pairs = fence.flat_map(|fence| all().map(move |commit| (commit, fence)));
    pairs.find(|(commit, fence)| commits >> commit & 1 == 1 && commit & fence == 0)
}

/// I6 for every rule up to seven voters: each commit quorum meets each fence; and a fence is not
/// larger than it has to be (a set that is no fence leaves room for a commit quorum).
#[test]
fn every_commit_quorum_meets_every_fence_up_to_seven() {
    for n in 1..=7 {
        for config in rules(n) {
            let commits = sets(n, |set| commits(&config, set, &config.voters));
            let fences = sets(n, |set| fences(&config, set, &config.voters));
            assert_eq!(apart(n, commits, fences), None, "{}", in_words(&config));
            let more = sets(n, |set| fences >> set & 1 == 0);
            for set in (0..1u32 << n).filter(|set| more >> set & 1 == 1) {
                assert!(apart(n, commits, 1 << set).is_some(), "{}: {set:b}", in_words(&config));
            }
        }
    }
}

/// What the rule promises to survive: so many members, whoever they are, and all domains but so many.
/// Whoever is left is a fence, so that a new source finds every commit; and one more may be too many.
#[test]
fn a_fence_is_left_after_every_loss_that_the_rule_survives() {
    for n in 1..=7 {
        for config in rules(n) {
            let (all, words) = ((1u32 << n) - 1, in_words(&config));
            let lost = u32::try_from(may_be_lost(&config)).unwrap();
            let away = u32::try_from(may_be_away(&config)).unwrap();
            let (mut lost_more, mut away_more) = (false, false);
            for loss in 0..=all {
                let left = fences(&config, all & !loss, &config.voters);
                let places = by_domain(&config, |voter| within(loss, voter, &config.voters)).len();
                if loss.count_ones() <= lost || places < config.rule.domains() {
                    assert!(left, "{words}: without {loss:b}");
                }
                lost_more |= loss.count_ones() == lost + 1 && !left;
                let goes_on = commits(&config, all & !loss, &config.voters);
                assert!(goes_on || loss.count_ones() > away, "{words}: without {loss:b}");
                away_more |= loss.count_ones() == away + 1 && !goes_on;
            }
            assert!(lost_more && away_more, "{words}: promises too little");
        }
    }
}

/// Rules that are weaker than they should be show at once.
#[test]
fn a_weaker_rule_is_found() {
    for n in 2..=5 {
        for config in rules(n) {
            let good = sets(n, |set| commits(&config, set, &config.voters));
            let short =
                |set: u32| (0..n).any(|more| fences(&config, set | 1 << more, &config.voters));
            assert!(apart(n, good, sets(n, short)).is_some(), "{}", in_words(&config));
        }
    }
    // A shipper that has forgotten the domains, beside a fence that counts on them.
    let (members, places) = ([0, 1, 2], [0, 0, 1]);
    let (forgotten, config) = (any(2, &members), domains(2, 2, &members, &places));
    let commits = sets(3, |set| commits(&forgotten, set, &forgotten.voters));
    let fences = sets(3, |set| fences(&config, set, &config.voters));
    assert_eq!(apart(3, commits, fences), Some((0b011, 0b100)));
}

/// For whom one waits is enough, and nobody less is.
#[test]
fn who_is_missing_is_the_shortest_way() {
    for config in (1..=5).flat_map(rules) {
        let (n, universe) = (config.voters.len(), &config.voters);
        for there in 0..1u32 << n {
            let counted = |voter: &Voter| within(there, voter, universe);
            let ways = [
                (missing_for_commit(&config, counted), commits as fn(&_, _, &_) -> bool),
                (missing_for_fence(&config, counted), fences),
            ];
            for (missing, holds) in ways {
                let enough = (0..1u32 << n).filter(|more| holds(&config, there | more, universe));
                let fewest = enough.clone().map(|more| (more & !there).count_ones()).min();
                let more = missing.as_ref().map_or(0, |missing| missing.more);
                let words = format!("{}: {there:b}: {missing:?}", in_words(&config));
                assert_eq!(fewest, u32::try_from(more).ok(), "{words}");
                let of = missing.map(|missing| missing.of).unwrap_or_default();
                let named = |more: u32| {
                    universe.iter().all(|one| !within(more, one, universe) || of.contains(one))
                };
                assert!(enough.clone().any(|all| named(all & !there)), "{words}");
            }
        }
    }
}

#[test]
fn domains_in_words() {
    let config = domains(2, 2, &[0, 1, 2], &[0, 0, 1]);
    assert_eq!(
        in_words(&config),
        "2 of s1, s2, s3 flushed, in 2 of the domains rack-0, rack-1 (1 may be lost, 0 may be down)"
    );
    let there =
        |names: &'static [&str]| move |voter: &Voter| names.contains(&voter.member.as_str());
    let text = |missing: Option<Missing>| missing.unwrap().to_string();
    assert_eq!(text(missing_for_commit(&config, there(&["s1"]))), "s3");
    assert_eq!(
        text(missing_for_commit(&config, there(&[]))),
        "2 of s1, s2, s3 (in 2 more failure domains)"
    );
    assert_eq!(missing_for_fence(&config, there(&["s3"])), None, "s3 has every commit");
    let three = domains(1, 3, &[0, 1, 2], &[0, 0, 1]);
    assert_eq!(check(&three), Err(Error::TooFewDomains { least: 3, there: 2 }));
    let nowhere = domains(2, 2, &[0, 1, 2], &[0, 1]);
    assert_eq!(check(&nowhere), Err(Error::NoDomain(voter(2, 0).member)));
}

/// I6 across a joint change: whatever the shipper commits under during it (old, both, new), a fence
/// under both meets it. All pairs of voter sets within four members, all rules, wherever they stand.
#[test]
fn a_fence_under_both_meets_every_step_of_a_joint_change() {
    let universe: Vec<Voter> = (0..4).map(|member| voter(member, 0)).collect();
    let flavor = |config: &QuorumConfig| {
        let commit = sets(4, |set| commits(config, set, &universe));
        (commit, sets(4, |set| fences(config, set, &universe)))
    };
    let mut flavors = BTreeSet::new();
    for set in 1u32..16 {
        let members: Vec<usize> = (0..4).filter(|bit| set >> bit & 1 == 1).collect();
        for places in 0..256usize {
            let places: Vec<usize> = (0..4).map(|member| places >> (2 * member) & 3).collect();
            let first_seen =
                |at: usize| places[at] <= places[..at].iter().max().map_or(0, |m| m + 1);
            if !(0..4).all(first_seen) {
                continue;
            }
            for (k, least) in (1..=members.len()).flat_map(|k| (1..=k).map(move |least| (k, least)))
            {
                let config = domains(k, least, &members, &places[..members.len()]);
                flavors.insert(flavor(&config));
            }
        }
        for (k, weights) in (1..=members.len())
            .flat_map(|k| weights(members.len()).map(move |weights| (k, weights)))
        {
            let config = weighing(&any(k, &members), &weights);
            if check(&config).is_ok() {
                flavors.insert(flavor(&config));
            }
        }
    }
    for &(old_commit, old_fence) in &flavors {
        for &(new_commit, new_fence) in &flavors {
            assert_eq!(apart(4, old_commit | new_commit, old_fence & new_fence), None);
        }
    }
}

/// Weights that change from one epoch to the next: {s1, s2} was enough, and nobody of those who fence by the new
/// ones alone has what it committed.
#[test]
fn the_weights_of_each_epoch_need_their_own_fence() {
    let old = weighing(&any(2, &[0, 1, 2, 3, 4]), &[10, 7, 4, 3, 2]);
    let new = weighing(&any(2, &[0, 1, 2, 3, 4]), &[4, 3, 10, 7, 2]);
    let commit = sets(5, |set| commits(&old, set, &old.voters));
    let fence = |config: &QuorumConfig| sets(5, |set| fences(config, set, &old.voters));
    assert!(commit >> 0b00011 & 1 == 1 && fence(&new) >> 0b01100 & 1 == 1);
    assert_eq!(apart(5, commit, fence(&old) & fence(&new)), None);
}

/// Whatever may be lost without weights may be lost with them, whoever is the source and whoever is the heaviest,
/// or there are none. Where only writes at a source that lives stop sooner, that is told.
#[test]
fn weights_stop_no_writes_without_a_word() {
    let (mut given, mut refused, mut priced) = (0, 0, 0);
    for (n, shape) in (3..=6).flat_map(|n| shapes(n).into_iter().map(move |shape| (n, shape))) {
        let (members, all) = ((0..n).collect::<Vec<usize>>(), (1u32 << n) - 1);
        let rules = (2..=n).flat_map(|k| (1..=shape[n - 1] + 1).map(move |least| (k, least)));
        for (equal, first) in rules
            .map(|(k, least)| domains(k, least, &members, &shape))
            .flat_map(|equal| (0..n).map(move |first| (equal.clone(), first)))
        {
            let mut order: Vec<MemberName> =
                equal.voters.iter().map(|voter| voter.member.clone()).collect();
            order.rotate_left(first);
            let Ok(rule) = weigh(&equal.rule, &equal.voters, &order) else {
                refused += 1;
                continue;
            };
            given += 1;
            let config = QuorumConfig { rule, ..equal.clone() };
            let quorums =
                |config: &QuorumConfig| sets(n, |set| commits(config, set, &equal.voters));
            let (before, now) = (quorums(&equal), quorums(&config));
            let has = |sets: Sets, set: u32| sets >> set & 1 == 1;
            let told: Vec<Option<usize>> =
                order.iter().map(|source| Some(price(&config, source)?.len())).collect();
            for lost in 0..=all {
                let left = all & !lost;
                let words = || format!("{} without {lost:b}", in_words(&config));
                let survived = |sets| has(sets, left) && !has(sets, lost);
                assert!(!survived(before) || survived(now), "{}", words());
                if !has(before, left) || has(now, left) {
                    continue;
                }
                for (source, told) in order.iter().zip(&told) {
                    let at = equal.voters.iter().position(|voter| voter.member == *source);
                    let lives = at.is_some_and(|at| lost >> at & 1 == 0);
                    let fewest = told.is_some_and(|told| told <= lost.count_ones() as usize);
                    assert!(!lives || fewest, "{} at {source}", words());
                    priced += usize::from(lives);
                }
            }
        }
    }
    assert!(given > 400 && refused > 1000 && priced > 5000, "{given} {refused} {priced}");
}

#[test]
fn weights_in_words() {
    let config = weighing(&domains(2, 2, &[0, 1, 2, 3], &[0, 0, 1, 1]), &[5, 4, 2, 1]);
    assert_eq!(
        in_words(&config),
        "2 of s1 (5), s2 (4), s3 (2), s4 (1) flushed with more than half of the weight, in 2 of the domains \
         rack-0, rack-1 (1 may be lost, 1 may be down)"
    );
    let there =
        |names: &'static [&str]| move |voter: &Voter| names.contains(&voter.member.as_str());
    let text = |missing: Option<Missing>| missing.map(|missing| missing.to_string());
    assert_eq!(text(missing_for_commit(&config, there(&["s1"]))).as_deref(), Some("s3"));
    assert_eq!(text(missing_for_commit(&config, there(&["s2"]))).as_deref(), Some("s3, s1"));
    assert_eq!(text(missing_for_fence(&config, there(&["s2"]))).as_deref(), Some("s1"));
    let light = weighing(&any(1, &[0]), &[0]);
    assert_eq!(check(&light), Err(Error::TooLight { there: 0, all: 0 }));
}

proptest! {
    /// What is said to be committed is flushed at k voters, and one record more is not.
    #[test]
    fn committed_is_exactly_what_k_have(
        k in 1usize..=7,
        points in proptest::collection::vec(proptest::option::of(1u64..50), 1..=7),
    ) {
        let members: Vec<usize> = (0..points.len()).collect();
        let config = any(k, &members);
        let flushed = |voter: &Voter| {
            let index = config.voters.iter().position(|known| known == voter)?;
            points[index].and_then(Lsn::new)
        };
        let holders = |at: Lsn| {
            config.voters.iter().filter(|voter| flushed(voter).is_some_and(|has| has >= at)).count()
        };
        match committed(&config, flushed) {
            Some(point) => {
                prop_assert!(holders(point) >= k);
                prop_assert!(holders(point.next()) < k);
            }
            None => prop_assert!(holders(Lsn::FIRST) < k),
        }
        let waits = missing_for_commit(&config, |voter| flushed(voter).is_some());
        prop_assert_eq!(waits.is_none(), committed(&config, flushed).is_some());
    }
}
