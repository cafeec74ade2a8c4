//! Joint changes of the members and the quorum policy (I6).

use std::collections::{HashSet, VecDeque};

use plimsoll_node::cluster::DomainName;
use plimsoll_node::token::GivenUp;
use plimsoll_replication::quorum::rule;
use plimsoll_replication::quorum::weights::Weighing;

use super::*;

pub(super) fn member(index: usize, domain: Option<&str>) -> Member {
    let domain = domain.map(|text| DomainName::new(text).unwrap());
    Member { name: name(index), listen: format!("h{}:1", index + 1), has_server: true, domain }
}

pub(super) fn tolerate(count: usize) -> Wanted {
    Wanted::QuorumPolicy { tolerate: Some(count), domains: None, weights: Weighing::Stays }
}

fn in_domains(count: usize) -> Wanted {
    Wanted::QuorumPolicy { tolerate: None, domains: Some(count), weights: Weighing::Stays }
}

/// Weights in this order, or equal weights if it is empty.
fn weighed(order: &[usize]) -> Wanted {
    let by = Weighing::By(order.iter().map(|index| name(*index)).collect());
    let weights = if order.is_empty() { Weighing::Equal } else { by };
    Wanted::QuorumPolicy { tolerate: None, domains: None, weights }
}

impl Rig {
    /// Treats every registered member as caught up.
    pub(super) fn change(&mut self, wanted: Wanted) -> Vec<String> {
        let known = self.engine.registered().values();
        let ready = known.filter_map(|known| {
            Some(Voter { member: known.member.clone(), incarnation: known.log?.incarnation })
        });
        let ready = ready.collect();
        self.change_while(wanted, ready)
    }

    fn change_while(&mut self, wanted: Wanted, ready: Vec<Voter>) -> Vec<String> {
        described(&self.handle(Event::AsksChange { asker: Asker(1), wanted, ready }))
    }

    fn refuses(&mut self, wanted: Wanted, why: &str) {
        let texts = self.change(wanted);
        assert!(texts.len() == 1 && texts[0].starts_with("refused: "), "{texts:?}");
        assert!(texts[0].contains(why), "{texts:?}");
    }
}

/// The source ships, and all members are up.
fn shipping() -> (Rig, Shipper) {
    let mut rig = Rig::three();
    let shipper = rig.granted(0, 1).shipper;
    rig.complete(shipper);
    (rig, shipper)
}

#[test]
fn a_member_is_listed_then_catches_up_then_votes() {
    let (mut rig, shipper) = shipping();
    assert!(rig.register(3, 1)[0].starts_with("refused: s4 is not a member"));
    let added = || Wanted::Added(member(3, None));
    let start = "expected: its agent has not registered: start it";
    assert_eq!(rig.change(added()), ["save", start, "publish"]);
    assert_eq!(rig.change(added()), [start]);
    rig.restart();
    (0..4).for_each(|index| drop(rig.register(index, 1)));
    assert!(matches!(rig.voter_status(3), VoterStatus::Excluded { .. }));
    assert!(rig.engine.why_not_source(&name(3)).is_some());
    rig.refuses(Wanted::Replaced(name(3)), "s4 is a new member");
    let others = || (0..3).map(|index| voter(index, 1)).collect();
    let late = rig.change_while(added(), others());
    assert_eq!(late, ["expected: its agent must be running and its log must catch up"]);

    assert_eq!(rig.change(added()), ["save", "started 2", "publish"]);
    assert_eq!(rig.change_while(added(), others()), ["started 2"], "it is late again, and in");
    rig.refuses(tolerate(2), "the change to generation 2 is still in progress");
    rig.refuses(Wanted::Removed(name(3)), "the change to generation 2 is still in progress");
    assert_eq!(rig.changed(shipper, 2), ["save", "noted", "publish"]);
    assert_eq!(rig.change(added()), ["counts 2"]);
    assert_eq!(rig.engine.state().config.as_ref().unwrap().voters.len(), 4);
    assert_eq!(rig.voter_status(3), VoterStatus::Counts);
}

#[test]
fn a_member_that_was_removed_may_come_back() {
    let (mut rig, shipper) = shipping();
    let removed = || Wanted::Removed(name(2));
    assert_eq!(rig.change(removed()), ["save", "started 2", "publish"]);
    assert_eq!(rig.change(removed()), ["started 2"]);
    assert_eq!(rig.fence(), [1, 2]);
    // A member that is being removed cannot be promoted: the cluster could not remove its source.
    assert!(rig.engine.why_not_source(&name(2)).unwrap().contains("being removed"));
    assert_eq!(rig.handle(Event::Succeeds { to: name(2), now: 0 }), []);
    assert_eq!(rig.changed(shipper, 2), ["save", "noted", "publish"]);
    assert_eq!(rig.change(removed()), ["unknown"]);
    assert!(rig.engine.view(1).member(&name(2)).is_none());
    assert!(rig.register(2, 1)[0].starts_with("refused: s3 is not a member"));

    // Its agent has never stopped.
    assert_eq!(rig.change(Wanted::Added(member(2, None))), ["save", "started 3", "publish"]);
    assert_eq!(rig.changed(shipper, 2), ["noted"], "the first answer was lost");
    assert_eq!(rig.changed(shipper, 3), ["save", "noted", "publish"]);
    // A member that never became a voter is removed at once.
    rig.change(Wanted::Added(member(3, None)));
    assert_eq!(rig.change(Wanted::Removed(name(3))), ["save", "counts 3", "publish"]);
    assert_eq!(rig.engine.state().members.len(), 3);
}

/// One of several coordinators' files may be outdated, so only a subcommand changes a member's address.
#[test]
fn with_a_shared_store_an_address_changes_only_on_request() {
    let (mut rig, _) = shipping();
    rig.settings.shared = true;
    rig.settings.members[1].listen = "old:1".to_owned();
    rig.restart();
    assert_eq!(rig.engine.differences().len(), 1, "{:?}", rig.engine.differences());
    let mut moved = member(1, None);
    moved.listen = "new:1".to_owned();
    rig.refuses(Wanted::Added(moved.clone()), "waiting for s1 to register");
    (0..3).for_each(|index| drop(rig.register(index, 1)));
    assert_eq!(rig.change(Wanted::Added(moved.clone())), ["save", "counts 1", "publish"]);
    assert_eq!(rig.change(Wanted::Added(moved.clone())), ["counts 1"]);
    rig.restart();
    assert_eq!(rig.engine.state().member(&name(1)), Some(&moved));
}

#[test]
fn an_operator_may_degrade_the_quorum_until_it_is_restored() {
    let (mut rig, shipper) = shipping();
    let fewer = || Wanted::Degraded { commits: false, now: 7 };
    rig.refuses(fewer(), "no need to degrade it");
    let refused = rig.change_while(fewer(), vec![voter(1, 1)]);
    assert!(refused[0].contains("the source s1 is unavailable"), "{refused:?}");
    let alone = || vec![voter(0, 1)];
    rig.change(Wanted::Removed(name(2)));
    let early = rig.change_while(Wanted::Degraded { commits: true, now: 7 }, alone());
    assert!(early[0].starts_with("expected: COMMITs are returning"), "{early:?}");
    // This works even during a change that can no longer be committed.
    assert_eq!(rig.change_while(fewer(), alone()), ["save", "started 4", "publish"]);
    assert_eq!(rig.change_while(fewer(), alone()), ["started 4"]);
    assert!(rig.engine.state().fence.iter().all(|config| config.voters == alone()));
    let commit = rig.engine.state().commit();
    assert!(commit.iter().all(|config| config.voters == alone() && config.rule.members() == 1));
    assert_eq!(rig.changed(shipper, 4), ["save", "noted", "publish"]);
    assert_eq!(rig.change_while(fewer(), alone()), ["counts 4"]);
    for (generation, wanted) in [(5, Wanted::Added(member(1, None))), (6, tolerate(1))] {
        let degraded = rig.engine.state().degraded.clone().unwrap();
        assert_eq!((degraded.at, degraded.members, degraded.without), (7, 2, vec![name(1)]));
        rig.change(wanted);
        rig.changed(shipper, generation);
    }
    assert_eq!(rig.engine.state().degraded, None);
}

#[test]
fn an_operator_may_force_a_promotion() {
    let (mut rig, _) = shipping();
    let forced = || Wanted::Forced { to: name(1), kept: None, now: 7 };
    let alone = || vec![voter(1, 1)];
    let refused = rig.change_while(forced(), vec![voter(0, 1), voter(1, 1)]);
    assert!(refused[0].contains("the source s1 is still running"), "{refused:?}");
    let refused = rig.change_while(forced(), vec![voter(1, 1), voter(2, 1)]);
    assert!(refused[0].contains("enough members are available"), "{refused:?}");
    for named in [false, true] {
        let mut rig =
            Rig { engine: rig.engine.clone(), stored: rig.stored.clone(), ..Rig::three() };
        if named {
            rig.handle(Event::Succeeds { to: name(1), now: 5 });
            let fewer = Wanted::Degraded { commits: false, now: 6 };
            let refused = rig.change_while(fewer, alone());
            assert!(refused[0].contains("promote --force --to s2"), "{refused:?}");
        }
        assert_eq!(rig.change_while(forced(), alone()), ["save", "started 3", "publish"]);
        let state = rig.engine.state().clone();
        assert_eq!((&state.source, state.falls.len()), (&name(1), 1));
        assert_eq!(state.given_up, [GivenUp { epoch: Epoch::FIRST, after: None }]);
        let grant = rig.granted(1, 1);
        assert_eq!((&grant.commit, &grant.fence), (&state.commit(), &state.fence));
        assert!(grant.fence.iter().all(|config| config.voters == alone()));
    }
}

/// Under the degraded policy one promise may be a fence, but the last acknowledged record may be in the other log.
#[test]
fn until_the_degraded_policy_commits_a_fence_needs_all_remaining_members() {
    let mut rig = Rig::new(4, 3);
    (0..4).for_each(|index| drop(rig.register(index, 1)));
    let shipper = rig.granted(0, 1).shipper;
    let left = || vec![voter(1, 1), voter(2, 1)];
    let fenced = |grant: &Grant, by: &[Voter]| {
        rule::fenced_all(&grant.fence, &by.iter().cloned().collect::<BTreeSet<_>>())
    };
    rig.change_while(Wanted::Forced { to: name(1), kept: None, now: 7 }, left());
    rig.complete(shipper);
    let grant = rig.granted(1, 1);
    assert!(!fenced(&grant, &left()[..1]) && fenced(&grant, &left()));
    // Its EpochStart may be committed under the new policy or, by an earlier shipper, under the old one.
    rig.complete(grant.shipper);
    assert!(!fenced(&rig.granted(1, 1), &left()[..1]));
    let grant = rig.granted(1, 1);
    let generation = grant.commit[1].generation;
    rig.changed(grant.shipper, generation);
    assert!(fenced(&rig.granted(1, 1), &left()[..1]));
}

/// A member that is being removed is in no new policy, but may be the only one with the last acknowledged record.
#[test]
fn that_fence_includes_a_member_that_was_being_removed() {
    let mut rig = Rig::new(4, 2);
    (0..4).for_each(|index| drop(rig.register(index, 1)));
    let shipper = rig.granted(0, 1).shipper;
    rig.complete(shipper);
    rig.change(Wanted::Removed(name(3)));
    let here = vec![voter(1, 1), voter(3, 1)];
    rig.change_while(Wanted::Forced { to: name(1), kept: None, now: 7 }, here.clone());
    let grant = rig.granted(1, 1);
    let fenced = |by: &[Voter]| rule::fenced_all(&grant.fence, &by.iter().cloned().collect());
    assert!(!fenced(&here[..1]) && fenced(&here));
    assert!(grant.commit.iter().all(|config| config.voters == here[..1]));
}

/// Enough can commit, but the source's agent was started again, and its epoch waits for promises that do not come.
#[test]
fn an_epoch_that_cannot_begin_is_a_reason_to_degrade() {
    let mut rig = Rig::new(5, 2);
    (0..5).for_each(|index| drop(rig.register(index, 1)));
    let three = || (0..3).map(|index| voter(index, 1)).collect::<Vec<_>>();
    let fewer = || Wanted::Degraded { commits: false, now: 7 };
    let shipper = rig.granted(0, 1).shipper;
    rig.complete(shipper);
    assert!(rig.change_while(fewer(), three())[0].contains("no need to degrade it"));
    rig.granted(0, 1);
    assert_eq!(rig.change_while(fewer(), three()), ["save", "started 3", "publish"]);
}

#[test]
fn a_change_that_would_break_the_cluster_is_refused_with_a_resolution() {
    let (mut rig, shipper) = shipping();
    rig.refuses(Wanted::Removed(name(0)), "s1 is the source");
    rig.refuses(tolerate(3), "set tolerate to a value from 0 to 2");
    rig.refuses(in_domains(2), "s1 has no failure domain");
    let mut other = member(1, None);
    other.has_server = false;
    rig.refuses(Wanted::Added(other), "s2 is already a member, with a server");
    let mut other = member(1, None);
    other.listen = "h1:1".to_owned();
    rig.refuses(Wanted::Added(other), "s1 already uses the address h1:1");
    let mut other = member(3, None);
    other.listen = "h2:1".to_owned();
    rig.refuses(Wanted::Added(other), "s2 already uses the address h2:1");
    assert_eq!(rig.change(tolerate(1)), ["counts 1"]);
    assert_eq!(rig.change(tolerate(2))[1], "started 2");
    rig.changed(shipper, 2);
    // s3 has lost its log, and a COMMIT needs all three.
    rig.register(2, 2);
    rig.refuses(Wanted::Replaced(name(2)), "cannot commit without the previous log of s3");
    rig.register(2, 1);
    rig.refuses(Wanted::Removed(name(2)), "3 of 2 members is not a valid quorum");
    assert_eq!(rig.change(tolerate(1))[1], "started 3");
    rig.changed(shipper, 3);

    let texts = rig.change_while(Wanted::Removed(name(1)), vec![voter(0, 1), voter(1, 1)]);
    assert!(
        texts[0].contains("under the new quorum policy, COMMITs would wait for s3"),
        "{texts:?}"
    );
    let texts = rig.change_while(tolerate(0), vec![voter(0, 1)]);
    assert!(
        texts[0].contains("under the active quorum policy, COMMITs would wait for 1 of s2, s3")
    );
    rig.change(Wanted::Removed(name(2)));
    let texts = described(&rig.handle(Event::AsksTimestamps {
        asker: Asker(1),
        member: name(1),
        with: name(2),
    }));
    assert_eq!(texts, ["refused: s3 is being removed: name another member"]);
}

#[test]
fn witnesses_apply_nothing() {
    let mut settings = settings(3, 2);
    settings.ack = AckWhen::Applied;
    settings.members[2].has_server = false;
    let mut rig = Rig::of(settings);
    (0..3).for_each(|index| drop(rig.register(index, 1)));
    rig.refuses(tolerate(2), "witnesses do not count toward ack = \"applied\": 3 of 2 members");
    rig.refuses(
        Wanted::Removed(name(1)),
        "witnesses do not count toward ack = \"applied\": 2 of 1 members",
    );
    assert_eq!(rig.change(tolerate(0))[1], "started 2");
}

/// The policies that a shipper may have committed under. Those in one inner list apply together.
type Conditions = Vec<Vec<QuorumConfig>>;

/// A shipper that commits under old and new may go over to the new alone.
fn conditions(configs: Vec<QuorumConfig>) -> Conditions {
    let new = configs.last().cloned().into_iter().collect();
    vec![configs, new]
}

/// The state after one order of events.
#[derive(Clone)]
struct Course {
    engine: Engine,
    /// Since the last epoch that is known to be complete, that one first.
    shippers: Vec<(Shipper, Conditions)>,
    events: Vec<String>,
}

impl Course {
    /// A new shipper; `Err` where its fence would miss what another one may have committed.
    fn grant(&mut self, newest_only: bool) -> Result<(), String> {
        let fresh = GrantId(self.events.len() as u64 + 1);
        let (asker, member, incarnation) = (Asker(1), name(0), life(1));
        let event = Event::AsksGrant { asker, member, incarnation, fresh };
        let mut grant = grant_in(&self.engine.handle(event)).expect("granted");
        if newest_only {
            grant.fence.drain(..grant.fence.len() - 1);
        }
        let mut may_have_committed = self.shippers.iter().flat_map(|(_, conditions)| conditions);
        if !may_have_committed.all(|configs| meet(configs, &grant.fence)) {
            return Err(format!("{:?}", self.events));
        }
        self.shippers.push((grant.shipper, conditions(grant.commit)));
        Ok(())
    }

    fn complete(&mut self) {
        let Some((shipper, _)) = self.shippers.last().cloned() else { return };
        self.engine.handle(Event::EpochComplete { asker: Asker(1), shipper, lsn: Lsn::FIRST });
        self.shippers.drain(..self.shippers.len() - 1);
    }

    fn change(&mut self, wanted: Wanted) {
        let ready = (0..4).map(|index| voter(index, 1)).collect();
        self.engine.handle(Event::AsksChange { asker: Asker(1), wanted, ready });
        // The newest shipper may take it up from here on.
        let now = self.engine.state().commit();
        if let Some((_, known)) = self.shippers.last_mut()
            && !known.contains(&now)
        {
            known.extend(conditions(now));
        }
    }

    fn changed(&mut self) {
        let Some((shipper, _)) = self.shippers.last().cloned() else { return };
        let Some(incoming) = self.engine.state().incoming.clone() else { return };
        let generation = incoming.generation;
        self.engine.handle(Event::ConfigCommitted { asker: Asker(1), shipper, generation });
        self.shippers = vec![(shipper, conditions(vec![incoming]))];
    }

    /// The part of the state that determines all later outcomes.
    fn outlook(&self) -> (Vec<QuorumConfig>, Vec<QuorumConfig>, usize, Vec<Conditions>) {
        let state = self.engine.state();
        let conditions = self.shippers.iter().map(|(_, conditions)| conditions.clone());
        (state.commit(), state.fence.clone(), state.members.len(), conditions.collect())
    }
}

/// Whether every set that commits under all of `commit` meets every set that fences all of `fence`.
fn meet(commit: &[QuorumConfig], fence: &[QuorumConfig]) -> bool {
    let set = |bits: usize| (0..4).filter(move |index| bits >> index & 1 == 1);
    let sets = (0..16).map(|bits| set(bits).map(|index| voter(index, 1)).collect());
    let sets: Vec<BTreeSet<Voter>> = sets.collect();
    let commits = |set: &&BTreeSet<Voter>| {
        rule::committed_all(commit, |one| set.contains(one).then_some(Lsn::FIRST)).is_some()
    };
    let fences: Vec<_> = sets.iter().filter(|set| rule::fenced_all(fence, set)).collect();
    sets.iter().filter(commits).all(|one| fences.iter().all(|fence| !one.is_disjoint(fence)))
}

/// Three members in two racks, a fourth that has a log and is in a third one.
fn racks() -> Engine {
    let mut settings = settings(3, 2);
    settings.members = (0..3).map(|index| member(index, Some(["a", "a", "b"][index]))).collect();
    let mut engine = Engine::start(None, &settings, CLUSTER).0;
    let mut register = |index| {
        let registration = registration(index, 1, None);
        engine.handle(Event::Registers { asker: Asker(1), registration: registration.into() });
    };
    (0..3).for_each(&mut register);
    engine.state.members.push(member(3, Some("c")));
    engine.handle(Event::Registers {
        asker: Asker(1),
        registration: registration(3, 1, None).into(),
    });
    engine
}

/// Every order of up to `depth` events; the first that ends badly, and how many epochs were granted.
fn walk(
    engine: Engine,
    changes: &[Wanted],
    depth: usize,
    newest_only: bool,
) -> (Option<String>, usize) {
    let mut first = Course { engine, shippers: vec![], events: vec![] };
    first.grant(false).expect("nothing was committed yet");
    first.complete();
    let (mut seen, mut courses) = (HashSet::new(), VecDeque::from([first]));
    let mut grants = 0;
    while let Some(course) = courses.pop_front() {
        if course.events.len() == depth || !seen.insert(course.outlook()) {
            continue;
        }
        let after = |what: String, event: &mut dyn FnMut(&mut Course)| {
            let mut next = course.clone();
            next.events.push(what);
            event(&mut next);
            next
        };
        courses.push_back(after("complete".to_owned(), &mut Course::complete));
        courses.push_back(after("changed".to_owned(), &mut Course::changed));
        for wanted in changes {
            let mut change = |course: &mut Course| course.change(wanted.clone());
            courses.push_back(after(format!("{wanted:?}"), &mut change));
        }
        let mut found = None;
        let mut grant = |course: &mut Course| found = course.grant(newest_only).err();
        courses.push_back(after("grant".to_owned(), &mut grant));
        grants += 1;
        if found.is_some() {
            return (found, grants);
        }
    }
    (None, grants)
}

/// I6 over every joint change, and every chain of epochs that were never complete between two of them.
#[test]
fn every_chain_of_changes_and_epochs_is_fenced() {
    let changes = [
        Wanted::Added(member(3, Some("c"))),
        Wanted::Removed(name(2)),
        Wanted::Removed(name(1)),
        tolerate(0),
        tolerate(1),
        tolerate(2),
        in_domains(2),
    ];
    let (found, grants) = walk(racks(), &changes, 6, false);
    assert_eq!(found, None);
    assert!(grants > 300, "{grants} after orders that come to the same were left out");
    let (found, _) = walk(racks(), &changes, 6, true);
    assert!(found.is_some(), "a fence by the newest rule alone hides");
}

/// The same with weights, which can move between members, and where two of four are enough.
#[test]
fn weights_change_by_a_joint_change_alone() {
    let four = || {
        let mut rig = Rig::of(settings(4, 2));
        (0..4).for_each(|index| drop(rig.register(index, 1)));
        rig.engine
    };
    let changes = [weighed(&[0, 1, 2, 3]), weighed(&[3, 2, 1, 0]), weighed(&[]), tolerate(2)];
    let (found, grants) = walk(four(), &changes, 6, false);
    assert_eq!(found, None);
    assert!(grants > 80, "{grants}");
    let (found, _) = walk(four(), &changes, 6, true);
    assert!(found.is_some(), "a fence by the newest weights alone hides");
}

#[test]
fn weights_stay_in_their_order_when_members_come_and_go() {
    let mut rig = Rig::of(settings(4, 2));
    (0..4).for_each(|index| drop(rig.register(index, 1)));
    let shipper = rig.granted(0, 1).shipper;
    rig.complete(shipper);
    assert_eq!(rig.change(weighed(&[0, 3, 1, 2]))[1], "started 2");
    rig.refuses(weighed(&[3, 0, 1, 2]), "still in progress");
    rig.changed(shipper, 2);
    assert_eq!(rig.change(weighed(&[0, 3, 1, 2])), ["counts 2"]);
    assert_eq!(rig.change(tolerate(1)), ["counts 2"]);
    rig.refuses(tolerate(2), "at least 5 members");
    assert_eq!(rig.change(Wanted::Removed(name(3)))[1], "started 3");
    rig.changed(shipper, 3);
    let rule = rig.engine.state().config.clone().unwrap().rule;
    let weights = [0, 1, 2].map(|index| rule.weight(&name(index)));
    assert!(weights.is_sorted_by(|one, next| one > next), "{weights:?}");
    rig.refuses(Wanted::Removed(name(2)), "--weighted=false");
    assert_eq!(rig.change(weighed(&[]))[1], "started 4");
}

/// Two witnesses are among the heaviest, but the members that apply count all the same.
#[test]
fn weights_ask_no_more_of_those_who_apply() {
    let mut settings = settings(5, 2);
    settings.ack = AckWhen::Applied;
    [1, 3].iter().for_each(|&index: &usize| settings.members[index].has_server = false);
    let mut rig = Rig::of(settings);
    (0..5).for_each(|index| drop(rig.register(index, 1)));
    let without =
        |away: usize| (0..5).filter(|one| *one != away).map(|one| voter(one, 1)).collect();
    let texts = rig.change_while(weighed(&[0, 1, 2, 3, 4]), without(4));
    assert_eq!(texts[1], "started 2", "s1 and s3 apply, and hold 20 of 43");
}
