//! Running cargo in the workspace.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

/// The workspace's folder.
pub fn workspace() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here).to_owned()
}

/// Cargo's target directory.
///
/// # Errors
/// This program is not where cargo has built it.
pub fn target_dir() -> Result<PathBuf> {
    let program = std::env::current_exe().context("cannot find this program")?;
    Ok(program.ancestors().nth(2).context("this program is not in a target directory")?.to_owned())
}

/// Runs the tests that match a filter, with their output shown.
///
/// # Errors
/// A test failed, or none matches.
pub fn run_tests(variables: &[(&str, String)], arguments: &[&str], filter: &str) -> Result<()> {
    let test = || {
        let mut command = command();
        command.envs(variables.iter().cloned()).arg("test").args(arguments).arg(filter);
        command
    };
    let listed =
        test().arg("--list").stderr(Stdio::inherit()).output().context("cannot start cargo")?;
    ensure!(listed.status.success(), "the tests do not build");
    let any = String::from_utf8_lossy(&listed.stdout).lines().any(|line| line.ends_with(": test"));
    ensure!(any, "no test matches {filter}");
    ensure!(
        test().arg("--nocapture").status()?.success(),
        "a test failed; its seed is printed above"
    );
    Ok(())
}

/// Runs cargo, its output shown.
///
/// # Errors
/// It cannot be started, or ends with anything but 0.
pub fn run(arguments: &[&str]) -> Result<()> {
    run_with(&[], arguments)
}

/// As [`run`], with these environment variables.
///
/// # Errors
/// As [`run`].
pub fn run_with(variables: &[(&str, &str)], arguments: &[&str]) -> Result<()> {
    let shown: String = variables.iter().map(|(name, value)| format!("{name}={value} ")).collect();
    println!("$ {shown}cargo {}", arguments.join(" "));
    let status = command()
        .envs(variables.iter().copied())
        .args(arguments)
        .status()
        .context("cannot start cargo")?;
    if !status.success() {
        bail!("cargo {} ended with {status}", arguments.join(" "));
    }
    Ok(())
}

/// cargo in the workspace, called as from a shell: what the cargo that runs us told us of our own
/// package would otherwise have build scripts (of ring, for one) run again, and half the tree after them.
pub fn command() -> Command {
    in_workspace(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// As [`command`], for a program that calls cargo.
pub fn in_workspace(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(workspace());
    let of_our_package = ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_CRATE_", "CARGO_BIN_"];
    for (name, _) in std::env::vars_os() {
        if of_our_package.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}
