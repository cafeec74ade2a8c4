//! `cargo xtask faults`: the generated fault matrix in `tests/faults/`. Its sequences run here too.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::servers::Source;
use crate::{cargo, servers};

/// Options of `cargo xtask faults`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Run on this engine only.
    #[arg(long, value_enum, visible_alias = "engine")]
    server: Option<Source>,
    /// Run only the cases whose names match this regular expression, such as `^source/data-disk`.
    #[arg(long)]
    filter: Option<String>,
    /// Pairs of faults on each engine, after the single faults.
    #[arg(long, default_value_t = 100)]
    pairs: usize,
    /// Chooses the pairs.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Clusters that run at once. Each needs about a third of a processor.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Skip the cases that have passed in this saved output.
    #[arg(long)]
    resume: Option<PathBuf>,
    /// Give the servers a table of this size, which no client writes.
    #[arg(long, value_name = "MB", default_value_t = 0)]
    bystander: usize,
    /// Test this binary instead of a release build.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Only print the names of the cases.
    #[arg(long)]
    list: bool,
}

/// Runs the cases with the strict time limits.
///
/// # Errors
/// A case failed, none matches the filter, or the installation or the build failed.
pub fn run(args: &Args) -> Result<()> {
    servers::install(servers::Mysql::Wanted)?;
    let release = cargo::target_dir()?.join("release/plimsoll");
    if args.binary.is_none() && !args.list {
        cargo::run(&["build", "--release", "--package=plimsoll", "--bin=plimsoll"])?;
    }
    let mut matrix = runner(args.binary.as_deref().unwrap_or(&release))?;
    matrix.args([format!("--pairs={}", args.pairs), format!("--seed={}", args.seed)]);
    matrix.args([format!("--jobs={}", args.jobs), format!("--bystander={}", args.bystander)]);
    if let Some(output) = &args.resume {
        matrix.arg("--resume").arg(output);
    }
    matrix.args(args.server.map(|server| format!("--engine={}", server.name())));
    matrix.args(args.filter.as_ref().map(|filter| format!("--filter={filter}")));
    matrix.args(args.list.then_some("--list"));
    ensure!(matrix.status().context("cannot start Python")?.success(), "the fault matrix failed");
    Ok(())
}

/// Runs the sequences whose names begin with `name`, with `steps` faults in each. The debug build has its assertions.
///
/// # Errors
/// A sequence or the build failed.
pub fn run_sequences(name: &str, steps: usize, seed: Option<u64>) -> Result<()> {
    if steps == 0 {
        return Ok(());
    }
    cargo::run(&["build", "--package=plimsoll", "--bin=plimsoll"])?;
    let mut sequences = runner(&cargo::target_dir()?.join("debug/plimsoll"))?;
    sequences.args([format!("--filter=^{name}"), format!("--steps={steps}")]);
    sequences.args(seed.map(|seed| format!("--seed={seed}")));
    let status = sequences.status().context("cannot start Python")?;
    ensure!(status.success(), "a sequence failed; its seed is printed above");
    Ok(())
}

fn runner(binary: &Path) -> Result<Command> {
    let (cache, target) = (servers::cache_dir()?, cargo::target_dir()?);
    let mut runner = Command::new(cache.join("applications/bin/python"));
    runner.arg("-B").arg(cargo::workspace().join("tests/faults")).arg(binary);
    runner.arg("--servers").arg(&cache).arg("--logs").arg(target.join("tmp/faults"));
    Ok(runner)
}
