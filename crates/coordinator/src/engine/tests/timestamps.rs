//! The choice of the members that host timestamp servers.

use plimsoll_node::cluster::Voter;
use plimsoll_replication::timestamp::TimestampState;

use super::*;

impl Rig {
    /// Registers a member. Its timestamp server has the instance `number`, and this configuration and limit.
    fn register_timestamps(&mut self, index: usize, number: u8, stands: (u64, u64)) -> Vec<String> {
        let (instance, (configuration, limit)) = (life(number), stands);
        let timestamps = Some(TimestampState { instance, configuration, limit });
        self.register_with(Registration { timestamps, ..registration(index, 1, None) })
    }

    fn replace_timestamp_server(&mut self, index: usize, with: usize) -> Vec<String> {
        let (member, with) = (name(index), name(with));
        described(&self.handle(Event::AsksTimestamps { asker: Asker(1), member, with }))
    }

    /// The configuration's number, its lower bound, and its hosts.
    fn time(&self) -> Option<(u64, u64, Vec<String>)> {
        let now = self.engine.state().timestamps.in_force.clone()?;
        let members = now.servers.iter().map(|server| server.member.to_string());
        Some((now.number, now.above, members.collect()))
    }
}

fn names(members: &[&str]) -> Vec<String> {
    members.iter().map(|&member| member.to_owned()).collect()
}

#[test]
fn the_servers_are_appointed_when_every_member_is_known() {
    let mut rig = Rig::new(4, 2);
    for index in 0..3 {
        rig.register_timestamps(index, 1 + index as u8, (0, 0));
        assert_eq!(rig.time(), None);
    }
    assert_eq!(rig.register_timestamps(3, 4, (0, 0)), ["save", "registered", "publish"]);
    // Not the source's, as there are enough others.
    assert_eq!(rig.time(), Some((1, 0, names(&["s2", "s3", "s4"]))));
    rig.restart();
    assert_eq!(
        rig.register_timestamps(1, 9, (0, 0)),
        ["registered", "publish"],
        "a new state changes nothing"
    );
}

#[test]
fn of_three_all_host_one_and_the_source_is_asked_first() {
    let mut rig = Rig::new(3, 2);
    (0..3).for_each(|index| drop(rig.register_timestamps(index, 1, (0, 0))));
    assert_eq!(rig.time(), Some((1, 0, names(&["s1", "s2", "s3"]))));
}

#[test]
fn a_single_server_outlives_the_source_unless_commits_need_nobody_else() {
    for (k, host) in [(2, "s2"), (1, "s1")] {
        let mut rig = Rig::new(2, k);
        rig.engine.timestamp_servers = 1;
        (0..2).for_each(|index| drop(rig.register_timestamps(index, 1, (0, 0))));
        assert_eq!(rig.time(), Some((1, 0, names(&[host]))));
    }
}

#[test]
fn a_lost_server_is_replaced_whatever_restarts_meanwhile() {
    let mut rig = Rig::new(3, 2);
    (0..3).for_each(|index| drop(rig.register_timestamps(index, 1 + index as u8, (0, 0))));
    rig.restart();
    let absent = rig.replace_timestamp_server(1, 1);
    assert!(absent[0].contains("has not registered"), "{absent:?}");
    rig.register_timestamps(1, 9, (0, 0));
    assert_eq!(rig.replace_timestamp_server(1, 1), ["save", "started 2", "publish"]);
    assert_eq!(rig.replace_timestamp_server(1, 1), ["started 2"], "asked again");
    rig.restart();
    assert_eq!(
        rig.register_timestamps(0, 1, (1, 70)),
        ["registered", "publish"],
        "it has not made way"
    );
    assert_eq!(rig.register_timestamps(0, 1, (2, 80)), ["save", "registered", "publish"]);
    rig.restart();
    assert_eq!(rig.time().unwrap().0, 1);
    rig.register_timestamps(2, 3, (2, 60));
    assert_eq!(rig.time(), Some((2, 80, names(&["s1", "s2", "s3"]))));
    rig.register_timestamps(1, 9, (2, 90));
    assert_eq!(rig.replace_timestamp_server(1, 1), ["counts 2"]);
    assert_eq!(rig.replace_timestamp_server(1, 6), ["unknown"]);
}

/// Otherwise it would reuse the number for another configuration, and count the servers that stopped for the
/// first one.
#[test]
fn a_store_that_is_an_older_copy_begins_no_configuration() {
    let mut rig = Rig::new(3, 2);
    (0..3).for_each(|index| drop(rig.register_timestamps(index, 1 + index as u8, (0, 0))));
    rig.register_timestamps(0, 1, (2, 80));
    let texts = rig.replace_timestamp_server(1, 1);
    assert!(
        texts[0].starts_with("refused: a member knows timestamp server configuration 2"),
        "{texts:?}"
    );
}

/// A member that was left out may be lost for good, and its timestamp server with it.
#[test]
fn after_a_degrade_no_left_out_member_runs_a_timestamp_server() {
    let mut rig = Rig::new(4, 2);
    (0..4).for_each(|index| drop(rig.register_timestamps(index, 1 + index as u8, (0, 0))));
    assert_eq!(rig.time().unwrap().2, names(&["s2", "s3", "s4"]));
    let shipper = rig.granted(0, 1).shipper;
    rig.complete(shipper);
    let here = vec![voter(0, 1), voter(3, 1)];
    let wanted = Wanted::Degraded { commits: false, now: 7 };
    rig.handle(Event::AsksChange { asker: Asker(1), wanted, ready: here });
    let (number, _, alone) = rig.time().unwrap();
    assert_eq!(alone, names(&["s1"]));
    // Its timestamp server learns of the configuration, and reports that.
    rig.register_timestamps(0, 1, (number, 70));
    rig.register_timestamps(0, 1, (number + 1, 80));
    assert_eq!(rig.time().unwrap().2, names(&["s1"]));
    assert!(rig.engine.state().degraded.is_some(), "one server is too few: the alarm stays");
}

#[test]
fn a_server_that_continues_alone_begins_far_above_the_clock_whatever_limit_it_registered_with() {
    let mut rig = Rig::new(3, 2);
    (0..3).for_each(|index| drop(rig.register_timestamps(index, 1, (0, 0))));
    let now = 1_800_000_000_000_000;
    rig.engine.ensure_timestamp_quorum(&[Voter { member: name(0), incarnation: life(1) }], now);
    assert_eq!(rig.time(), Some((2, now.cast_unsigned() + (1 << 44), names(&["s1"]))));
}
