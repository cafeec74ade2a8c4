//! `cargo xtask example`: installs what `examples/services.py` needs, then runs it.

use std::os::unix::process::CommandExt;

use anyhow::{Context, Result};

use crate::servers::{self, Source};
use crate::{cargo, shell};

/// Options of `cargo xtask example`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The source's server.
    #[arg(long, value_enum, default_value = "mariadb")]
    server: Source,
}

/// Replaces this process, so that Ctrl-C and the exit code are the example's.
///
/// # Errors
/// The installation or the build failed.
pub fn run(args: &Args) -> Result<()> {
    let flavor = args.server.name();
    println!("Installing the servers and building Plimsoll. The first time takes a few minutes.");
    let install_server = servers::installer(args.server)?;
    let install = || {
        install_server()?;
        servers::install_packages(&["python3", "python3-venv"])?;
        servers::examples::install()
    };
    let installed = shell::in_parallel(install, crate::workloads::build_quickly)?;
    let mut python = cargo::in_workspace(installed.python_bin.join("python"));
    python.args(["examples/services.py", "--server", flavor, "--plimsoll"]);
    python.arg(cargo::target_dir()?.join("debug/plimsoll"));
    Err(python.env("NODE_PATH", installed.node_modules).exec()).context("cannot start Python")
}
