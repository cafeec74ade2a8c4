//! `cargo xtask test`: what must hold before anything is called done.

use anyhow::{Result, bail};

use crate::servers::versions::{self, Unavailable, VERSIONS};
use crate::{cargo, servers};

/// Options of `cargo xtask test`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Everything but the tests on real servers.
    #[arg(long)]
    quick: bool,
    /// Also run the event coverage, failover, detach and attach tests on every supported server version,
    /// and fail if one cannot be installed. Without it, each version gets one short pass.
    #[arg(long, conflicts_with = "quick")]
    all_versions: bool,
}

/// The tests that depend most on the server's version.
const ON_ALL_VERSIONS: [&str; 3] = ["coverage", "failover", "native"];

/// Checks the format, the lints, then runs the tests: fast ones first, real servers last.
///
/// # Errors
/// The first check that fails.
pub fn run(args: &Args) -> Result<()> {
    let mut unavailable = Vec::new();
    if !args.quick {
        // First, because the build itself needs some of it.
        servers::install(servers::Mysql::Wanted)?;
        unavailable = versions::install()?;
    }
    if let Some(missing) = unavailable.first().filter(|_| args.all_versions) {
        bail!("--all-versions: {missing}");
    }
    cargo::run(&["fmt", "--all", "--check"])?;
    cargo::run(&["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"])?;
    cargo::run(&["test", "--workspace", "--doc"])?;
    // Apart: each world is a process, and one that starts holds other tests' ports and locks for a moment.
    cargo::run(&["test", "--workspace", "--lib", "--bins", "--", "--skip", "simulation::"])?;
    cargo::run(&["test", "--workspace", "--lib", "--bins", "--", "simulation::"])?;
    if args.quick {
        return cargo::run(&["test", "--workspace", "--test", "*", "--", "--skip", "servers::"]);
    }
    integration_tests(&unavailable)?;
    if args.all_versions { on_other_versions() } else { Ok(()) }
}

fn integration_tests(unavailable: &[Unavailable]) -> Result<()> {
    let skip = |Unavailable { version, .. }: &Unavailable| {
        format!("--skip=servers::versions::{}_{}", version.flavor, version.series.replace('.', "_"))
    };
    let skipped: Vec<String> = unavailable.iter().map(skip).collect();
    let mut arguments = vec!["test", "--workspace", "--test", "*", "--"];
    arguments.extend(skipped.iter().map(String::as_str));
    cargo::run(&arguments)?;
    for missing in unavailable {
        eprintln!("NOT TESTED: {missing}");
    }
    Ok(())
}

/// The default versions have had every test already.
fn on_other_versions() -> Result<()> {
    let cache = servers::cache_dir()?;
    for version in VERSIONS.into_iter().filter(|version| !version.is_default(&cache)) {
        let filters = ON_ALL_VERSIONS.map(|name| format!("servers::{name}::{}::", version.flavor));
        let mut arguments = vec!["test", "--workspace", "--test", "main", "--"];
        arguments.extend(filters.iter().map(String::as_str));
        cargo::run_with(&[("PLIMSOLL_TEST_VERSION", version.series)], &arguments)?;
    }
    Ok(())
}
