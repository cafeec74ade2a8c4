//! `cargo xtask demo` and `cargo xtask bench`: builds `plimsoll` and `xtask/workloads`, then runs the latter.

use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result};

use crate::servers::{self, Source};
use crate::{cargo, shell};

/// Options of `cargo xtask demo`.
#[derive(Debug, clap::Args)]
pub struct DemoArgs {
    /// The source's server.
    #[arg(long, value_enum, default_value = "mariadb")]
    server: Source,
    /// Use an optimized build: higher commit rates, after a much longer first build.
    #[arg(long)]
    release: bool,
}

/// Options of `cargo xtask bench`, passed on as they are.
#[derive(Debug, clap::Args)]
pub struct BenchArgs {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    options: Vec<String>,
}

/// Installs the server while it builds, then runs the demo.
///
/// # Errors
/// The installation or the build failed.
pub fn demo(args: &DemoArgs) -> Result<()> {
    println!("Installing the servers and building Plimsoll. The first time takes a few minutes.");
    let install = servers::installer(args.server)?;
    shell::in_parallel(install, || if args.release { build(true) } else { build_quickly() })?;
    run(args.release, &["demo", "--server", args.server.name()])
}

/// Runs a benchmark, always with an optimized build.
///
/// # Errors
/// The build failed.
pub fn bench(args: &BenchArgs) -> Result<()> {
    let release =
        !args.options.is_empty() && !args.options.iter().any(|one| one == "--help" || one == "-h");
    build(release)?;
    let options = args.options.iter().map(String::as_str);
    run(release, &["bench"].into_iter().chain(options).collect::<Vec<_>>())
}

fn build(release: bool) -> Result<()> {
    let profile = if release { "--profile=release" } else { "--profile=dev" };
    cargo::run(&["build", profile, "--package=plimsoll", "--package=xtask-workloads"])
}

/// Builds `plimsoll` and the demo with the least processor time.
///
/// # Errors
/// The build failed.
pub fn build_quickly() -> Result<()> {
    // Each further unit compiles its own copy of the inline functions.
    let units = std::thread::available_parallelism().map_or(1, usize::from).to_string();
    let settings = [
        ("CARGO_INCREMENTAL", "0"),
        ("CARGO_PROFILE_DEV_CODEGEN_UNITS", &units),
        ("CARGO_PROFILE_DEV_DEBUG_ASSERTIONS", "false"),
    ];
    let build =
        ["build", "--package=plimsoll", "--package=xtask-workloads", "--no-default-features"];
    cargo::run_with(&settings, &build)
}

/// Replaces this process, so that Ctrl-C and the exit code are the workload's.
fn run(release: bool, arguments: &[&str]) -> Result<()> {
    let program = cargo::target_dir()?
        .join(if release { "release" } else { "debug" })
        .join("xtask-workloads");
    let error = Command::new(&program).args(arguments).exec();
    Err(error).with_context(|| format!("cannot start {}", program.display()))
}
