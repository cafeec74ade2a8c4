//! `cargo xtask chaos`: faults on clusters of real servers, in full size.

use anyhow::Result;

use crate::{cargo, servers};

/// Options of `cargo xtask chaos`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Faults on both flavors together, with three members and with five. Needs root. 0 leaves them out.
    #[arg(long, default_value_t = 200)]
    faults: usize,
    /// Operator actions (reboots, purges, backups, release...) on both flavors together. 0 leaves them out.
    #[arg(long, default_value_t = 300)]
    actions: usize,
    /// Instead, run random writes and DDL into a PostgreSQL replica, with 100 kills of its agent, PostgreSQL and the
    /// source on each flavor.
    #[arg(long, conflicts_with_all = ["faults", "actions"])]
    postgres: bool,
    /// Repeat the faults of the run that printed this seed.
    #[arg(long)]
    seed: Option<u64>,
}

/// Kills, stops, cuts and fills while clients write, and checks what they know against every server. The same tests
/// run in small size with `cargo xtask test`.
///
/// # Errors
/// Something acknowledged was lost, doubled or torn; writes did not come back; or something could not be done.
pub fn run(args: &Args) -> Result<()> {
    servers::install(servers::Mysql::Wanted)?;
    if args.postgres {
        return plan(args, "postgres::random::", ("PLIMSOLL_TEST_KILLS", 100), "2");
    }
    // One cluster at a time for the actions, whose write stalls are limited.
    plan(args, "chaos::nothing_is_lost", ("PLIMSOLL_TEST_FAULTS", args.faults), "2")?;
    plan(args, "chaos::operator::", ("PLIMSOLL_TEST_ACTIONS", args.actions), "1")
}

fn plan(args: &Args, tests: &str, (variable, count): (&str, usize), threads: &str) -> Result<()> {
    if count == 0 {
        return Ok(());
    }
    let mut variables = vec![(variable, count.to_string())];
    variables.extend(args.seed.map(|seed| ("PLIMSOLL_TEST_SEED", seed.to_string())));
    let arguments = ["--test", "main", "--", "--test-threads", threads];
    cargo::run_tests(&variables, &arguments, &format!("servers::{tests}"))
}
