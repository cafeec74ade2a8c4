//! `cargo xtask chaos`: faults on clusters of real servers, in full size.

use anyhow::{Result, bail};

use crate::servers::versions;
use crate::{cargo, faults, servers, shell};

/// A source other than MySQL and MariaDB.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Server {
    /// The distribution's PostgreSQL, and PostgreSQL 18.
    Postgresql,
}

/// Options of `cargo xtask chaos`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Faults on both flavors together, with three members and with five. Needs root. 0 leaves them out.
    #[arg(long, default_value_t = 200)]
    faults: usize,
    /// Operator actions (reboots, purges, backups, release...) on both flavors together. Needs root. 0 leaves them out.
    #[arg(long, default_value_t = 300)]
    actions: usize,
    /// Instead, run random writes and DDL into a PostgreSQL replica, with 100 kills of its agent, PostgreSQL and the
    /// source on each flavor.
    #[arg(long, conflicts_with_all = ["faults", "actions"])]
    postgres: bool,
    /// Instead, run `--faults` crashes and operator actions on each of two versions of this source. Needs no root.
    #[arg(long, value_enum, conflicts_with_all = ["postgres", "actions"])]
    server: Option<Server>,
    /// Instead, run this many switchovers, crashes, rebuilds and restarts on each flavor (default: 300), with constant
    /// retention and a native replica as the oracle for GTIDs. Needs no root.
    #[arg(long, value_name = "ACTIONS", num_args = 0..=1, default_missing_value = "300")]
    #[arg(conflicts_with_all = ["faults", "actions", "postgres", "server"])]
    aging: Option<usize>,
    /// Instead, lose whole hosts of a cluster that `init` and `join` have built, `--faults` times on each engine. Needs root.
    #[arg(long, conflicts_with_all = ["actions", "postgres", "server", "aging"])]
    hosts: bool,
    /// Instead, cut the power of hosts with quorum durability this many times on each flavor (default: 100). Needs root.
    #[arg(long, value_name = "LOSSES", num_args = 0..=1, default_missing_value = "100")]
    #[arg(conflicts_with_all = ["faults", "actions", "postgres", "server", "aging", "hosts"])]
    power_loss: Option<usize>,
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
    if let Some(Server::Postgresql) = args.server {
        return on_postgres(args);
    }
    if args.hosts {
        return faults::run_sequences("hosts", args.faults, args.seed);
    }
    if let Some(losses) = args.power_loss {
        return plan(
            args,
            "durability::power_loss::",
            ("PLIMSOLL_TEST_POWER_LOSSES", losses),
            &[],
            "2",
        );
    }
    if let Some(actions) = args.aging {
        return plan(args, "chaos::aging::", ("PLIMSOLL_TEST_AGING", actions), &[], "2");
    }
    if args.postgres {
        return plan(args, "postgres::random::", ("PLIMSOLL_TEST_KILLS", 100), &[], "2");
    }
    // Each flavor has a cluster of each size.
    faults::run_sequences("faults", args.faults.div_ceil(4), args.seed)?;
    faults::run_sequences("actions", args.actions.div_ceil(2), args.seed)
}

fn on_postgres(args: &Args) -> Result<()> {
    if let Some(missing) =
        versions::install()?.iter().find(|one| one.version.flavor == "postgresql")
    {
        bail!("{missing}");
    }
    let run = |more: &[(&str, &str)]| {
        plan(args, "postgres_source::chaos::", ("PLIMSOLL_TEST_FAULTS", args.faults), more, "1")
    };
    shell::in_parallel(|| run(&[]), || run(&[("PLIMSOLL_TEST_POSTGRES_VERSION", "18")]))
}

fn plan(
    args: &Args,
    tests: &str,
    (variable, count): (&str, usize),
    more: &[(&str, &str)],
    threads: &str,
) -> Result<()> {
    if count == 0 {
        return Ok(());
    }
    let mut variables = vec![(variable, count.to_string())];
    variables.extend(args.seed.map(|seed| ("PLIMSOLL_TEST_SEED", seed.to_string())));
    variables.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
    let arguments = ["--test", "main", "--", "--include-ignored", "--test-threads", threads];
    cargo::run_tests(&variables, &arguments, &format!("servers::{tests}"))
}
