//! A cluster of one member grows to three by itself, and only once.

use plimsoll_replication::timestamp;

use super::members::{member, tolerate};
use super::*;

impl Rig {
    fn register_at(&mut self, index: usize, configuration: u64) {
        let instance = life(100 + u8::try_from(index).unwrap());
        let timestamps = Some(timestamp::TimestampState { instance, configuration, limit: 0 });
        self.register_with(Registration { timestamps, ..registration(index, 1, None) });
    }

    /// Runs every step that is due while the first `ready` members have caught up. Returns the number of
    /// voters, of those that a commit needs, and of timestamp servers.
    fn grow(&mut self, shipper: Shipper, ready: usize) -> [usize; 3] {
        let ready: Vec<Voter> = (0..ready).map(|index| voter(index, 1)).collect();
        loop {
            let commands = self.engine.grow(&ready);
            self.keep(&commands);
            let State { incoming, timestamps, config, .. } = self.engine.state().clone();
            match (incoming, timestamps.change) {
                (Some(next), _) => drop(self.changed(shipper, next.generation)),
                (None, Some(next)) => self.register_at(0, next.number),
                (None, None) => {
                    let (config, servers) = (config.unwrap(), timestamps.in_force.unwrap().servers);
                    return [config.voters.len(), config.rule.members(), servers.len()];
                }
            }
        }
    }
}

#[test]
fn the_third_voter_strengthens_the_cluster_once() {
    let mut rig = Rig::of(Settings { timestamps: 1, ..settings(1, 1) });
    rig.register_at(0, 0);
    let shipper = rig.granted(0, 1).shipper;
    rig.complete(shipper);
    for index in [1, 2] {
        rig.change(Wanted::Added(member(index, None)));
        rig.register_at(index, 0);
    }
    assert_eq!(rig.grow(shipper, 1), [1, 1, 1]);
    assert_eq!(rig.grow(shipper, 2), [2, 1, 1]);
    assert_eq!(rig.grow(shipper, 3), [3, 2, 3]);

    rig.change(tolerate(0));
    assert_eq!(rig.grow(shipper, 3), [3, 1, 3], "the operator's policy stays");
    rig.restart();
    rig.engine.outgrow(&rig.settings);
    assert_eq!(rig.engine.differences(), [""; 0]);
    assert_eq!(rig.engine.timestamp_servers, 3);
}

#[test]
fn removing_a_member_moves_its_timestamp_server_or_leaves_one() {
    let mut rig = Rig::of(Settings { timestamps: 1, ..settings(1, 1) });
    rig.register_at(0, 0);
    let shipper = rig.granted(0, 1).shipper;
    rig.complete(shipper);
    for index in 1..4 {
        rig.change(Wanted::Added(member(index, None)));
        rig.register_at(index, 0);
    }
    assert_eq!(rig.grow(shipper, 4), [4, 2, 3]);
    let remove = |rig: &mut Rig, index: usize, ready: usize| {
        let moving = ["save", "expected: its timestamp server is being moved", "publish"];
        assert_eq!(rig.change(Wanted::Removed(name(index))), moving);
        let number = rig.engine.state().timestamps.change.as_ref().unwrap().number;
        (0..ready).for_each(|index| rig.register_at(index, number));
        let before = rig.grow(shipper, ready);
        assert!(!rig.engine.state().timestamps.needs(&name(index)), "growth has put it back");
        assert!(rig.change(Wanted::Removed(name(index)))[1].starts_with("started"));
        (before, rig.grow(shipper, ready - 1))
    };
    assert_eq!(remove(&mut rig, 3, 4), ([4, 2, 3], [3, 2, 3]));
    assert!(
        rig.change(Wanted::Removed(name(2)))[0].contains("no other member can take"),
        "it could not grow again"
    );
    rig.engine.outgrow(&rig.settings);
    assert_eq!(remove(&mut rig, 2, 3), ([3, 2, 1], [2, 2, 1]));

    rig.change(Wanted::Added(member(2, None)));
    rig.register_at(2, 0);
    let commands = rig.engine.grow(&[voter(0, 1), voter(1, 1), voter(2, 1)]);
    rig.keep(&commands);
    let generation = rig.engine.state().incoming.as_ref().unwrap().generation;
    rig.changed(shipper, generation);
    rig.engine.grow(&[voter(0, 1), voter(1, 1), voter(2, 1)]);
    assert_eq!(rig.engine.state().timestamps.change.as_ref().unwrap().servers.len(), 3);
}

#[test]
fn a_new_log_is_admitted_only_if_it_has_caught_up_and_the_others_can_commit_that() {
    for case in 0..16 {
        let [is_ready, other_is_ready, other_is_new, auto_repairs] =
            [1, 2, 4, 8].map(|bit| case & bit != 0);
        let mut rig = Rig::three();
        let shipper = rig.granted(0, 1).shipper;
        rig.complete(shipper);
        let other = 1 + u8::from(other_is_new);
        rig.register(1, other);
        rig.register(2, 2);
        let mut ready = vec![voter(0, 1)];
        ready.extend(other_is_ready.then(|| voter(1, other)));
        ready.extend(is_ready.then(|| voter(2, 2)));
        rig.engine.readmit(&ready, |_| auto_repairs);
        let expected = is_ready && other_is_ready && !other_is_new && auto_repairs;
        let admitted = rig.engine.state().incoming.as_ref().map(|next| next.voters.clone());
        assert_eq!(admitted, expected.then_some(ready), "case {case}");
    }
}
