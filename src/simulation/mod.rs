//! The whole cluster in one process, with a network, disks and clocks driven by a seed.
//!
//! Everything between members and coordinators is the product's own code: log, promises, shipping, quorum, timestamps,
//! epochs, engine, failover. Network and time are `turmoil`'s; disks lose data that was not fsynced (`wal::sim`); the
//! database servers are simulated (`agent/simulated`), and so is the coordinators' store (`coordinator/simulated`).
//!
//! `layout` chooses the machines, `world` builds and drives them, `faults` chooses the failures, `clients` write and
//! keep a ledger, and `check` compares the ledger with the final data. A seed always gives the same run. Planted bugs
//! must be detected, which shows that the checks work.
//!
//! No database runs, and no real time is waited for.

mod check;
mod clients;
mod clocks;
mod faults;
mod layout;
mod link_cuts;
mod random;
mod world;

use std::process::Command;
use std::time::Duration;

use clocks::Wrong;
use world::{Planted, Seen, World};

/// The default number of runs; `cargo xtask sim` asks for more.
const SEEDS: u64 = 60;

/// `PLIMSOLL_TEST_LOG=plimsoll=debug` shows what every process says, with the simulation's time.
fn show_log() {
    if let Ok(filter) = std::env::var("PLIMSOLL_TEST_LOG") {
        let shown =
            tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).without_time();
        // Another test may have installed the subscriber already.
        let _ = shown.with_test_writer().try_init();
    }
}

fn from_environment(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Precedes the result in the output of a run's process.
const RESULT_PREFIX: &str = "the world has ended: ";

/// Runs one seed in its own process. tokio numbers tasks per process, and drops a dead machine's tasks in an order
/// that depends on those numbers. During or after another run in the same process, a seed would behave differently.
fn run(seed: u64) -> Result<Seen, String> {
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    command.args([
        "--nocapture",
        "--exact",
        "simulation::nothing_acknowledged_is_lost_whatever_fails",
    ]);
    command.env("PLIMSOLL_TEST_SEED", seed.to_string()).env("PLIMSOLL_TEST_SEEDS", "1");
    let done = command.output().expect("this program starts");
    let stdout = String::from_utf8_lossy(&done.stdout);
    match stdout.lines().find_map(|line| line.split_once(RESULT_PREFIX)) {
        Some((_, json)) => serde_json::from_str(json).expect("what this program has written"),
        None => Err(format!("{}: {}", done.status, String::from_utf8_lossy(&done.stderr))),
    }
}

#[test]
fn nothing_acknowledged_is_lost_whatever_fails() {
    let first = from_environment("PLIMSOLL_TEST_SEED", 0);
    let count = from_environment("PLIMSOLL_TEST_SEEDS", SEEDS);
    if count == 1 {
        show_log();
        let seen = World::new(first, Planted::Nothing).run();
        println!("{RESULT_PREFIX}{}", serde_json::to_string(&seen).expect("plain data"));
        return assert!(seen.is_ok());
    }
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let sound = |seed: u64| {
        if seed > first && seed.is_multiple_of(5000) {
            println!("at seed {seed}");
        }
        let again = |broken| println!("{broken}. Again: cargo xtask sim --from {seed} --seeds 1");
        run(seed).map_err(again).ok()
    };
    let sound: Vec<Seen> = std::thread::scope(|scope| {
        let seeds = |thread| (first + thread as u64..first + count).step_by(threads);
        let run = |thread| scope.spawn(move || seeds(thread).filter_map(sound).collect::<Vec<_>>());
        let running: Vec<_> = (0..threads).map(run).collect();
        running.into_iter().flat_map(|one| one.join().expect("worlds can be started")).collect()
    });
    let sum = |of: fn(&Seen) -> usize| sound.iter().map(of).sum::<usize>();
    let (writes, epochs, faults) =
        (sum(|one| one.acknowledged), sum(|one| one.epochs), sum(|one| one.faults));
    let reads = sum(|one| one.strong_reads);
    println!("{count} worlds: {writes} writes acknowledged, {epochs} epochs, {faults} faults");
    println!("{reads} strong reads answered");
    let (held, unnoticed) = (sum(|one| one.held), sum(|one| one.unnoticed));
    println!(
        "OK without an ACK, and not in the log: {held} held, {unnoticed} right before a crash"
    );
    assert_eq!(count - sound.len() as u64, 0, "so many were broken");
    let least = writes.min(epochs).min(faults).min(reads);
    assert!(count < SEEDS || least as u64 > count, "too little happened");
}

#[test]
fn a_seed_runs_the_same_each_time() {
    for seed in 0..10 {
        assert_eq!(run(seed).unwrap(), run(seed).unwrap(), "seed {seed}");
    }
}

#[test]
fn planted_faults_are_found() {
    // Each search starts at the seed that found the fault last time. Update it when this test becomes slow.
    for (planted, first) in [
        (Planted::HastyServer, 14),
        (Planted::LyingDisk, 0),
        (Planted::BlindRejoin, 78),
        (Planted::ReadWithoutQuorum, 74),
    ] {
        let found = (first..first + 1000)
            .find_map(|seed| Some((seed, World::new(seed, planted).run().err()?)));
        let (seed, found) = found.unwrap_or_else(|| panic!("{planted:?} was not found"));
        println!("{planted:?}, seed {seed}: {found}");
    }
}

/// In simulated time. The seeds include clusters with one timestamp server and with three.
#[test]
fn a_commit_takes_one_round_trip_between_members() {
    const ROUND_TRIP: Duration = Duration::from_millis(200);
    for seed in 0..4 {
        let latency = World::new(seed, Planted::Nothing).commit_latency(ROUND_TRIP / 2).unwrap();
        assert!((ROUND_TRIP..ROUND_TRIP * 3 / 2).contains(&latency), "seed {seed}: {latency:?}");
    }
}

#[test]
fn one_wrong_clock_neither_stops_commits_nor_moves_the_timestamps() {
    let mut seeds = 0..;
    for (member, wrong) in (0..3).flat_map(|member| Wrong::ALL.map(|wrong| (member, wrong))) {
        let run =
            |seed| World::new(seed, Planted::Nothing).timestamp_offsets(member, wrong).unwrap();
        let offsets = seeds.find_map(run).unwrap();
        let near = offsets.iter().all(|offset| (-500..=50).contains(offset));
        assert!(near, "s{} {wrong:?}: {offsets:?} ms, before seed {}", member + 1, seeds.start);
    }
}
