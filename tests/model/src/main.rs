//! The model at full size: `cargo xtask model`.

use std::fmt::Debug;
use std::hash::Hash;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use model::timestamps::Stamping::{EachRecord, ReservedRange};
use model::timestamps::Timestamps;
use model::{Protocol, Rule};
use stateright::{Checker, CheckerBuilder, HasDiscoveries, Model, UniformChooser};

/// Every order of events of three members, then random ones of five.
#[derive(Parser)]
struct Arguments {
    /// Epochs of the exhaustive search.
    #[arg(long, default_value_t = 3)]
    epochs: usize,
    /// Records that each shipper writes in it, its first one included.
    #[arg(long, default_value_t = 2)]
    records: u8,
    /// How long to go on with five members, four epochs, crashes and a lost disk.
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    random: u64,
}

fn main() -> ExitCode {
    let args = Arguments::parse();
    let records = args.records;
    let rules = vec![Rule::any(2); args.epochs];
    let three = Protocol::<3> { rules, records, crashes: true, disks: 0, change: None, bug: None };
    println!(
        "every order of events: 3 members, {} epochs, {records} records, any number of crashes",
        args.epochs
    );
    let sound = report(three.checker(), |checker| checker.spawn_dfs().join());
    let (rules, change) =
        (vec![Rule::any(2); args.epochs], Some(Rule { weights: [0, 0, 1], needs: 1 }));
    let joint = Protocol::<3> { rules, change, records: 1, crashes: false, disks: 0, bug: None };
    println!(
        "every order of events: 3 members, {} epochs, a joint change at any moment",
        args.epochs
    );
    let joint = report(joint.checker(), |checker| checker.spawn_dfs().join());
    let rules = [3, 4, 2, 3].map(Rule::any).to_vec();
    let five =
        Protocol::<5> { rules, records: 2, crashes: true, disks: 1, change: None, bug: None };
    println!("random orders: 5 members, 4 epochs of different rules, crashes, one lost disk");
    let checker = five.checker().timeout(Duration::from_secs(args.random));
    let random = report(checker, |checker| checker.spawn_simulation(1, UniformChooser).join());
    if timestamps() && sound && joint && random { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Either way of stamping after the other, and a forced promotion.
fn timestamps() -> bool {
    let ways = [EachRecord, ReservedRange];
    let pairs = ways.into_iter().flat_map(|first| ways.map(|second| ([first, second], false)));
    pairs.chain([([ReservedRange; 2], true)]).all(|(epochs, force)| {
        println!("timestamps and strong reads: epochs {epochs:?} of 2 records, forced: {force}");
        let model = Timestamps { epochs: epochs.to_vec(), records: 2, force, bug: None };
        report(model.checker(), |checker| checker.spawn_dfs().join())
    })
}

/// Runs a search and prints what it has found; whether no invariant broke.
fn report<M, C: Checker<M>>(
    checker: CheckerBuilder<M>,
    search: impl FnOnce(CheckerBuilder<M>) -> C,
) -> bool
where
    M: Model<State: Clone + Debug + Hash + PartialEq, Action: Clone + Debug + PartialEq>,
{
    let began = Instant::now();
    let checker = search(checker.threads(2).finish_when(HasDiscoveries::AnyFailures));
    let (unique, all) = (checker.unique_state_count(), checker.state_count());
    println!("  {unique} states, {all} steps, {:.0} s", began.elapsed().as_secs_f64());
    let mut sound = true;
    for (property, path) in checker.discoveries() {
        if checker.discovery_classification(property).to_string() == "counterexample" {
            sound = false;
            println!("  BROKEN: {property}");
            for step in path.into_actions() {
                println!("    {step:?}");
            }
        }
    }
    sound
}
