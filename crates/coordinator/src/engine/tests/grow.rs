//! A cluster of one member grows to three by itself, and only once.

use plimsoll_replication::timestamp;

use super::members::{member, tolerate};
use super::*;

impl Rig {
    fn register_at(&mut self, index: usize, configuration: u64) {
        let instance = life(100 + u8::try_from(index).unwrap());
        let timestamps = Some(timestamp::Standing { instance, configuration, limit: 0 });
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
