//! A sample of the fault matrix in `tests/faults/`, and its sequences in small size, with time limits for an overloaded
//! machine.

use std::process::Command;

use crate::support::environment::cache;
use crate::support::playground::PLIMSOLL;
use crate::support::{Context, Result, ensure, privileges, random};

/// The source must stay in the first case and be replaced in the second, so one cluster serves both.
#[test]
fn a_sample_holds_at_the_source() -> Result<()> {
    run(&["source/global-lock/held", "source/data-disk/full"])
}

#[test]
fn a_sample_holds_at_the_replica_and_the_router() -> Result<()> {
    run(&["router/router/gone", "replica/server/no-descriptors"])
}

#[test]
fn a_host_returns_from_a_snapshot_and_a_lost_etcd_is_rebuilt_long() -> Result<()> {
    run(&["source/host/rolled-back", "all/etcd/damaged"])
}

#[test]
fn hosts_are_lost_in_turn_on_postgresql() -> Result<()> {
    run_sequence("postgresql", "hosts", 2)
}

fn run(cases: &[&str]) -> Result<()> {
    run_with(&["--engine=mariadb".to_owned()], cases)
}

fn run_sequence(engine: &str, name: &str, steps: u32) -> Result<()> {
    let seed = random::seed(name);
    let options = [format!("--engine={engine}"), format!("--steps={steps}"), format!("--seed={seed}")];
    run_with(&options, &[name])
}

fn run_with(options: &[String], cases: &[&str]) -> Result<()> {
    privileges::require_loop_devices()?;
    let cache = cache()?;
    let mut matrix = Command::new(cache.join("applications/bin/python"));
    matrix.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/faults"), PLIMSOLL]);
    matrix.args(["--logs", concat!(env!("CARGO_TARGET_TMPDIR"), "/faults")]);
    matrix.args(options).args(["--generous", "--servers"]).arg(&cache);
    matrix.arg(format!("--filter=^({})$", cases.join("|")));
    let done = matrix.output().context("cannot start Python; run `cargo xtask servers`")?;
    let printed = String::from_utf8_lossy(&done.stdout);
    ensure!(done.status.success(), "{printed}{}", String::from_utf8_lossy(&done.stderr));
    for case in cases {
        ensure!(printed.contains(case), "{case} did not run: {printed}");
    }
    Ok(())
}
