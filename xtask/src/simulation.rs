//! `cargo xtask sim`: the whole cluster in one process, as often as one likes.

use anyhow::Result;

use crate::cargo;

/// Options of `cargo xtask sim`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Number of runs, one for each seed.
    #[arg(long, default_value_t = 10_000)]
    seeds: u64,
    /// The first seed. A run that fails prints its own.
    #[arg(long, default_value_t = 0)]
    from: u64,
}

/// Runs them on all processors. Some run with `cargo xtask test`, too.
///
/// # Errors
/// An invariant breaks: the seed is printed, and runs the same again.
pub fn run(args: &Args) -> Result<()> {
    let variables = [
        ("PLIMSOLL_TEST_SEEDS", args.seeds.to_string()),
        ("PLIMSOLL_TEST_SEED", args.from.to_string()),
    ];
    let test = "simulation::nothing_acknowledged_is_lost_whatever_fails";
    cargo::run_tests(&variables, &["--release", "--package", "plimsoll", "--lib", "--"], test)
}
