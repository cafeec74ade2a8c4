//! Sets a fresh machine up and runs the project: `cargo xtask servers|test|timestamps|chaos|model|sim|demo|bench|fuzz`.

mod bench;
mod cargo;
mod chaos;
mod cluster;
mod demo;
mod fuzz;
mod model;
mod servers;
mod shell;
mod simulation;
mod test;
mod timestamps;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Sets a fresh machine up and runs the project")]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Install what is missing: every supported server version, without containers, and what the build needs.
    Servers,
    /// Format, lints, and every test; the last lines are cargo test's own.
    Test(test::Args),
    /// Time never turns back: twenty million timestamps while servers are killed.
    Timestamps(timestamps::Args),
    /// Hundreds of faults on real servers: nothing acknowledged is lost, doubled or torn.
    Chaos(chaos::Args),
    /// The epoch protocol in every order of events: no acknowledged transaction is lost in any.
    Model(model::Args),
    /// The whole cluster in one process, under a network, disks and clocks that a seed decides.
    Sim(simulation::Args),
    /// A cluster of real servers, its commits, and what it does while processes are killed.
    Demo(demo::Args),
    /// Figures: ours and the server's own replication, alternating, in one run.
    Bench(bench::Args),
    /// Hostile bytes for every reader of bytes from outside; executions, coverage and findings.
    Fuzz(fuzz::Args),
}

fn main() -> ExitCode {
    let done: Result<()> = match Arguments::parse().verb {
        Verb::Servers => servers::install(servers::Mysql::Wanted)
            .and_then(|()| servers::versions::install().map(drop)),
        Verb::Test(args) => test::run(&args),
        Verb::Timestamps(args) => timestamps::run(&args),
        Verb::Chaos(args) => chaos::run(&args),
        Verb::Model(args) => model::run(&args),
        Verb::Sim(args) => simulation::run(&args),
        Verb::Demo(args) => demo::run(&args),
        Verb::Bench(args) => bench::run(&args),
        Verb::Fuzz(args) => fuzz::run(&args),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
