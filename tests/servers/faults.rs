//! A sample of the fault matrix in `tests/faults/`, and its sequences in small size, with time limits for an overloaded
//! machine.

use std::process::Command;

use crate::support::environment::cache;
use crate::support::playground::PLIMSOLL;
use crate::support::{Context, Result, ensure, privileges, random};

const RUNNER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/faults");
/// One of each kind.
const ACTIONS: u32 = 11;

/// The source must stay in the first case and be replaced in the second, so one cluster serves both.
#[test]
fn a_sample_holds_at_the_source_long() -> Result<()> {
    run(&["source/global-lock/held", "source/data-disk/full"])
}

#[test]
fn a_sample_holds_at_the_replica_and_the_router_long() -> Result<()> {
    run(&["router/router/gone", "replica/server/no-descriptors"])
}

#[test]
fn a_host_returns_from_a_snapshot_and_a_lost_etcd_is_rebuilt_long() -> Result<()> {
    run(&["source/host/rolled-back", "all/etcd/damaged"])
}

#[test]
fn hosts_are_lost_in_turn_on_postgresql_long() -> Result<()> {
    run_sequence("postgresql", "hosts", 2)
}

#[test]
fn nothing_is_lost_on_mariadb() -> Result<()> {
    run_sequence("mariadb", "faults/3-servers", 6)
}

#[test]
fn nothing_is_lost_with_five_servers_on_mariadb_long() -> Result<()> {
    run_sequence("mariadb", "faults/5-servers", 6)
}

#[test]
fn nothing_is_lost_on_mysql_long() -> Result<()> {
    run_sequence("mysql", "faults/3-servers", 6)
}

#[test]
fn no_action_harms_mariadb_long() -> Result<()> {
    run_sequence("mariadb", "actions", ACTIONS)
}

#[test]
fn no_action_harms_mysql_long() -> Result<()> {
    run_sequence("mysql", "actions", ACTIONS)
}

#[test]
fn the_oracles_find_planted_errors() -> Result<()> {
    succeed(python()?.args(["-m", "unittest"]).current_dir(RUNNER)).map(drop)
}

fn run(cases: &[&str]) -> Result<()> {
    run_with(&["--engine=mariadb".to_owned()], cases)
}

fn run_sequence(engine: &str, name: &str, steps: u32) -> Result<()> {
    let seed = random::seed(name);
    let options =
        [format!("--engine={engine}"), format!("--steps={steps}"), format!("--seed={seed}")];
    run_with(&options, &[name])
}

fn run_with(options: &[String], cases: &[&str]) -> Result<()> {
    privileges::require_loop_devices()?;
    let mut matrix = python()?;
    matrix.args([RUNNER, PLIMSOLL]);
    matrix.args(["--logs", concat!(env!("CARGO_TARGET_TMPDIR"), "/faults")]);
    matrix.args(options).args(["--generous", "--servers"]).arg(cache()?);
    matrix.arg(format!("--filter=^({})$", cases.join("|")));
    let printed = succeed(&mut matrix)?;
    for case in cases {
        ensure!(printed.contains(case), "{case} did not run: {printed}");
    }
    Ok(())
}

fn python() -> Result<Command> {
    let mut python = Command::new(cache()?.join("applications/bin/python"));
    python.arg("-B");
    Ok(python)
}

/// Returns the standard output.
fn succeed(python: &mut Command) -> Result<String> {
    let done = python.output().context("cannot start Python; run `cargo xtask servers`")?;
    let printed = String::from_utf8_lossy(&done.stdout).into_owned();
    ensure!(done.status.success(), "{printed}{}", String::from_utf8_lossy(&done.stderr));
    Ok(printed)
}
