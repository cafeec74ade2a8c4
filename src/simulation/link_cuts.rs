//! Every single and double link cut in the cluster of Getting started, with a router on a fourth host.

use std::time::Duration;

use super::layout::Layout;
use super::world::{CLIENTS_MACHINE, Planted, World};

const SOURCE: usize = 0;
const REPLICA: usize = 1;
const WITNESS: usize = 2;
const ROUTER: usize = 3;
/// The processes of each host.
const HOSTS: [&[&str]; 4] = [&["s1", "c1"], &["s2", "c2"], &["s3", "c3"], &[CLIENTS_MACHINE]];
const LAYOUT: Layout =
    Layout { members: 3, servers: 2, timestamps: 3, coordinators: 3, has_router: true };
/// In seconds.
const STATUS_WITHIN: usize = 10;
const WRITES_WITHIN: usize = 20;

#[derive(Debug, Clone, Copy)]
struct Cut {
    from: usize,
    to: usize,
    one_way: bool,
}

impl Cut {
    fn separates(self, a: usize, b: usize) -> bool {
        [(a, b), (b, a)].contains(&(self.from, self.to))
    }

    fn processes(self) -> impl Iterator<Item = (&'static str, &'static str)> {
        HOSTS[self.from]
            .iter()
            .flat_map(move |from| HOSTS[self.to].iter().map(move |to| (*from, *to)))
    }
}

fn cases() -> Vec<Vec<Cut>> {
    let links = (0..HOSTS.len()).flat_map(|a| (0..a).map(move |b| (a, b)));
    let ways = links.flat_map(|(a, b)| [(a, b, false), (a, b, true), (b, a, true)]);
    let cuts: Vec<Cut> = ways.map(|(from, to, one_way)| Cut { from, to, one_way }).collect();
    let mut all = Vec::new();
    for (index, &first) in cuts.iter().enumerate() {
        let others = cuts[..index].iter().filter(|other| !other.separates(first.from, first.to));
        all.push(vec![first]);
        all.extend(others.map(|&second| vec![first, second]));
    }
    all
}

fn coordinators(which: impl Fn(usize) -> bool) -> Vec<String> {
    (0..ROUTER)
        .filter(|host| which(*host))
        .map(|host| LAYOUT.coordinator_config(host).listen)
        .collect()
}

/// Runs for a second. Returns whether a client has committed, and whether the status was healthy.
fn second(world: &mut World) -> Result<(bool, Option<bool>), String> {
    let (began, before) = (world.sim.elapsed(), world.ledger.pages().acknowledged.len());
    while world.sim.elapsed() < began + Duration::from_secs(1) {
        world.step()?;
    }
    Ok((world.ledger.pages().acknowledged.len() > before, world.shelf.poll_health()))
}

fn run(cuts: &[Cut], leader: usize) -> Result<(), String> {
    let reaches = |a, b| a != b && !cuts.iter().any(|cut| cut.separates(a, b));
    let has_quorum = |host| (0..ROUTER).any(|other| reaches(host, other));
    let mut world = World::with_layout(0, Planted::Nothing, |_| LAYOUT);
    world.shelf.cut_off(coordinators(|host| host != leader));
    world.recover()?;
    world.shelf.cut_off(Vec::new());
    second(&mut world)?;
    let epoch = world.shelf.epoch();

    world.shelf.cut_off(coordinators(|host| !has_quorum(host)));
    for cut in cuts {
        for (from, to) in cut.processes() {
            world.sim.hold(from, to);
            if cut.one_way {
                world.sim.repair_oneway(to, from);
            }
        }
    }
    let mut seen = vec![second(&mut world)?];
    // Without ACKs, TCP soon stalls in the open direction too, and opens no connection. turmoil needs no ACKs.
    cuts.iter().flat_map(|cut| cut.processes()).for_each(|(from, to)| world.sim.hold(from, to));
    while seen.len() < WRITES_WITHIN {
        seen.push(second(&mut world)?);
    }
    let source = if has_quorum(SOURCE) { SOURCE } else { REPLICA };
    if reaches(ROUTER, source) && !seen[WRITES_WITHIN - 1].0 {
        return Err(format!("writes did not resume: {seen:?}"));
    }
    if source == SOURCE && world.shelf.epoch() != epoch {
        return Err("a source with a quorum was replaced".to_owned());
    }
    // The status is that at the start of its second.
    for window in seen.windows(STATUS_WITHIN + 1) {
        let (commits, healthy) = window[STATUS_WITHIN];
        if window.iter().all(|earlier| earlier.0 == commits) && healthy != Some(commits) {
            return Err(format!("status disagrees with the client: {seen:?}"));
        }
    }

    world.shelf.cut_off(Vec::new());
    cuts.iter().flat_map(|cut| cut.processes()).for_each(|(from, to)| world.sim.release(from, to));
    world.recover()?;
    world.end().map(drop)
}

/// `is_chosen` gets the leader's host and the cuts.
fn check(is_chosen: impl Fn(usize, &[Cut]) -> bool) {
    super::show_log();
    let only =
        std::env::var("PLIMSOLL_TEST_CASE").ok().map(|number| number.parse().expect("a number"));
    let all =
        cases().into_iter().flat_map(|cuts| (0..ROUTER).map(move |leader| (cuts.clone(), leader)));
    let (mut count, mut failures) = (0, 0);
    for (number, (cuts, leader)) in (0..).zip(all) {
        if only.map_or_else(|| is_chosen(leader, &cuts), |only: u64| only == number) {
            count += 1;
            if let Err(error) = run(&cuts, leader) {
                println!("PLIMSOLL_TEST_CASE={number}, host {leader} leads, {cuts:?}: {error}");
                failures += 1;
            }
        }
    }
    println!("{count} cases, {failures} failures");
    assert!(count > 0 && failures == 0);
}

#[test]
fn a_sample_keeps_writes_and_a_true_status() {
    check(|leader, cuts| leader == REPLICA && cuts.iter().all(|cut| !cut.one_way));
}

#[test]
fn all_with_the_leader_at_the_source_long() {
    check(|leader, _| leader == SOURCE);
}

#[test]
fn all_with_the_leader_at_the_replica_long() {
    check(|leader, _| leader == REPLICA);
}

#[test]
fn all_with_the_leader_at_the_witness_long() {
    check(|leader, _| leader == WITNESS);
}
