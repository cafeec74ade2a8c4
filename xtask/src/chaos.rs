//! `cargo xtask chaos`: faults on clusters of real servers, in full size.

use anyhow::{Result, ensure};

use crate::{cargo, servers};

/// Options of `cargo xtask chaos`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// So many on both families together, with three members and with five. As root also cut cables and full disks.
    #[arg(long, default_value_t = 200)]
    faults: usize,
    /// Operator actions (reboots, purges, backups, release...) on both flavors together. 0 leaves them out.
    #[arg(long, default_value_t = 300)]
    actions: usize,
    /// The same faults as a run that has printed this.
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
    // One cluster at a time for the actions, whose write stalls are limited.
    plan(args, "nothing_is_lost", ("PLIMSOLL_TEST_FAULTS", args.faults), "2")?;
    plan(args, "operator::", ("PLIMSOLL_TEST_ACTIONS", args.actions), "1")
}

fn plan(args: &Args, tests: &str, (variable, count): (&str, usize), threads: &str) -> Result<()> {
    if count == 0 {
        return Ok(());
    }
    let mut command = cargo::command();
    command.args(["test", "--test", "main", "--", "--nocapture", "--test-threads", threads]);
    command.arg(format!("servers::chaos::{tests}")).env(variable, count.to_string());
    if let Some(seed) = args.seed {
        command.env("PLIMSOLL_TEST_SEED", seed.to_string());
    }
    ensure!(command.status()?.success(), "the cluster has broken a promise; the seed stands above");
    Ok(())
}
