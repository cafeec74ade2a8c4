use std::collections::BTreeMap;

use plimsoll_node::cluster::QuorumPolicy;
use wal::Incarnation;

use super::*;
use crate::quorum::weights::weigh;

fn name(text: &str) -> MemberName {
    MemberName::new(text).unwrap()
}

/// Members as `s1@rack-1`; witnesses begin with w.
fn cluster(k: usize, least: usize, members: &[&str]) -> (QuorumConfig, Setting) {
    let party = |text: &&str| {
        let (member, domain) = text.split_once('@').unwrap_or((text, "here"));
        let domain = Some(DomainName::new(domain).unwrap());
        Party { name: name(member), has_server: member.starts_with('s'), domain }
    };
    let members: Vec<Party> = members.iter().map(party).collect();
    let voter = |member: &Party| Voter {
        member: member.name.clone(),
        incarnation: Incarnation::from_bytes([1; 16]),
    };
    let of: BTreeMap<_, _> =
        members.iter().map(|one| (one.name.clone(), one.domain.clone().unwrap())).collect();
    let rule =
        if least > 1 { QuorumPolicy::Domains { k, least, of } } else { QuorumPolicy::Any { k } };
    let voters = members.iter().map(voter).collect();
    let config = QuorumConfig { generation: 1, rule, voters };
    let timestamps = members.iter().rev().take(3).map(|member| member.name.clone()).collect();
    let (source, ack) = (name("s1"), AckWhen::Flushed);
    (config, Setting { source, ack, members, timestamps, gone: Vec::new(), automatic: true })
}

#[test]
fn two_racks_and_a_witness_in_a_third() {
    let (config, setting) = cluster(2, 2, &["s1@rack-1", "s2@rack-1", "w1@rack-2"]);
    let text = explain(&[config], &setting).to_string();
    let expected = "\
2 of s1, s2, w1 flushed, in 2 of the domains rack-1, rack-2 (1 may be lost, 0 may be down)

A COMMIT waits for the source's own log and the fastest other one, so that 2 failure domains have it; it always needs w1.
No acknowledged write is lost when any 1 of them loses its disk permanently.
WARNING: there is a single point of failure: the table shows which outage blocks every COMMIT. Add a member there (a witness is enough); otherwise a disk that is permanently lost there cannot be replaced.

IF THIS IS LOST  WRITES                   ACKNOWLEDGED WRITES
s1 (the source)  continue after failover  all kept
s2               continue                 all kept
w1               wait for w1              all kept
rack-1: s1, s2   wait for 1 of s1, s2     kept in the logs only; restore a server from a backup
rack-2: w1       wait for w1              all kept
";
    assert_eq!(text, expected);
}

#[test]
fn a_rule_that_survives_nothing_says_so() {
    let (config, setting) = cluster(1, 1, &["s1", "s2"]);
    let explained = explain(&[config], &setting);
    assert!(explained.warnings[0].contains("tolerates no disk loss"), "{explained}");
    assert!(explained.losses.iter().all(|loss| !loss.keeps_acknowledged));
    let (config, setting) = cluster(2, 1, &["s1", "s2", "w1"]);
    assert_eq!(explain(&[config], &setting).warnings, Vec::<String>::new());
}

#[test]
fn what_is_lost_already_is_counted() {
    let (config, mut setting) = cluster(2, 1, &["s1", "s2", "s3"]);
    setting.gone.push(config.voters[1].clone());
    let explained = explain(std::slice::from_ref(&config), &setting);
    assert_eq!((explained.may_be_lost, explained.may_be_away), (0, 0), "{explained}");
    assert!(explained.warnings[0].contains("member replace s2"), "{explained}");
    assert!(!explained.losses[0].keeps_acknowledged, "perhaps s1 and s2 alone had it");
    let (_, mut by_hand) = cluster(2, 1, &["s1", "s2", "s3"]);
    by_hand.automatic = false;
    let explained = explain(&[config], &by_hand);
    assert_eq!(explained.losses[0].waits_for.as_deref(), Some("`plimsoll switchover`"));
    assert_eq!((explained.may_be_away, explained.may_fail), (1, 0), "{explained}");
}

#[test]
fn five_members_commit_where_three_cannot_follow() {
    let (config, mut setting) = cluster(2, 1, &["s1", "s2", "s3", "w1", "w2"]);
    setting.timestamps.clear();
    let explained = explain(&[config], &setting);
    let promised = (explained.may_be_lost, explained.may_be_away, explained.may_fail);
    assert_eq!(promised, (1, 3, 1));
    let text = explained.to_string();
    assert!(
        text.contains("any 3 of them are down, other than the source. If the source"),
        "{text}"
    );
}

/// The same with logs that weigh, the first the most.
fn weighed(k: usize, least: usize, members: &[&str]) -> Option<(QuorumConfig, Setting)> {
    let (mut config, setting) = cluster(k, least, members);
    let order: Vec<MemberName> = config.voters.iter().map(|voter| voter.member.clone()).collect();
    config.rule = weigh(&config.rule, &config.voters, &order).ok()?;
    Some((config, setting))
}

#[test]
fn heavy_logs_are_enough_for_a_successor() {
    let all = ["s1@a", "s2@a", "s3@a", "w1@a", "w2@a"];
    let (config, mut setting) = weighed(2, 1, &all).unwrap();
    setting.timestamps.clear();
    let text = explain(std::slice::from_ref(&config), &setting).to_string();
    let expected = "\
2 of s1 (12), s2 (10), s3 (8), w1 (7), w2 (6) flushed with more than half of the weight (1 may be lost, 1 may be down)

A COMMIT waits for the source's own log and the fastest other one, and then until the members that have it hold more than half of the weight.
No acknowledged write is lost when any 1 of them loses its disk permanently.
Writes continue while any 1 of them is down, including the source.
WARNING: with these weights, writes block at s1 while s2, s3, w1 are down; with equal weights they would continue.

IF THIS IS LOST        WRITES                   ACKNOWLEDGED WRITES
s1 (the source)        continue after failover  all kept
s2                     continue                 all kept
s3                     continue                 all kept
w1                     continue                 all kept
w2                     continue                 all kept
s1 and s2              wait for 1 of s1, s2     MAY BE LOST
s1 and s3              continue after failover  all kept
s1 and w1              continue after failover  all kept
s1 and w2              continue after failover  all kept
a: s1, s2, s3, w1, w2  wait for s1, s2          MAY BE LOST
";
    assert_eq!(text, expected);

    // s1 was lost, and another one follows under the same weights.
    setting.source = name("s3");
    let warnings = explain(&[config], &setting).warnings;
    assert!(warnings[0].contains("block at s3 while s1, s2 are down"), "{warnings:?}");
}

/// The numbers hold for every set of members, whatever else a COMMIT rests on. And whoever may be lost without weights
/// may be lost with them, but for some beside a source that lives: then it is said.
#[test]
fn what_is_promised_is_so() {
    let all = ["s1@a", "s2@a", "w1@b", "s3@c", "w2@b"];
    for n in 2..=5 {
        for (k, least) in (1..=n).flat_map(|k| (1..=n.min(3)).map(move |least| (k, least))) {
            for ack in [AckWhen::Flushed, AckWhen::Applied] {
                let equal = Some(cluster(k, least, &all[..n]));
                for (config, mut setting) in equal.into_iter().chain(weighed(k, least, &all[..n])) {
                    setting.ack = ack;
                    let mut counted = config.unweighted();
                    counted
                        .voters
                        .retain(|voter| ack == AckWhen::Flushed || setting.applies(voter));
                    if rule::check(&counted).is_err() {
                        continue;
                    }
                    let configs = [config];
                    let explained = explain(&configs, &setting);
                    let equal = [configs[0].unweighted()];
                    let priced = explained.warnings.iter().any(|one| one.contains("these weights"));
                    for set in 0..1u32 << n {
                        let members = setting.members.iter().enumerate();
                        let lost = members.filter(|(at, _)| set >> at & 1 == 1);
                        let lost: Vec<&MemberName> = lost.map(|(_, member)| &member.name).collect();
                        let loss = setting.loss(&configs, String::new(), &lost);
                        let source = lost.contains(&&setting.source);
                        let may = if source { explained.may_fail } else { explained.may_be_away };
                        let words = format!("{k} in {least} of {n}, {ack:?}, without {lost:?}");
                        assert!(loss.writes != Writes::Wait || lost.len() > may, "{words}");
                        let goes_on =
                            setting.loss(&equal, String::new(), &lost).writes != Writes::Wait;
                        assert!(
                            loss.writes != Writes::Wait || !goes_on || priced && !source,
                            "{words}: without weights writes go on"
                        );
                        assert!(
                            loss.keeps_acknowledged || lost.len() > explained.may_be_lost,
                            "{words}"
                        );
                    }
                }
            }
        }
    }
}
