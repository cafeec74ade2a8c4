//! Running cargo in the workspace.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

/// The workspace's folder.
pub fn workspace() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here).to_owned()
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
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(workspace());
    let of_our_package = ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_CRATE_", "CARGO_BIN_"];
    for (name, _) in std::env::vars_os() {
        if of_our_package.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}
