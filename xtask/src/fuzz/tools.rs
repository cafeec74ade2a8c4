//! Installs cargo-fuzz, and builds the targets with it.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::cargo;
use crate::shell::output_of;

/// Installs what is missing, and says so.
///
/// # Errors
/// The installation failed.
pub fn install() -> Result<()> {
    if output_of("cargo-fuzz", &["--version"]).is_none() {
        println!("fuzz: installing cargo-fuzz (cargo install cargo-fuzz)");
        succeed(cargo::command().args(["install", "cargo-fuzz", "--locked"]))?;
    }
    Ok(())
}

/// Builds every target. The folder of the programs.
///
/// # Errors
/// The build failed.
pub fn build(folder: &Path) -> Result<PathBuf> {
    println!("fuzz: building (cargo fuzz build)");
    // The sanitizer is an unstable option of the compiler.
    succeed(
        cargo::command().args(["fuzz", "build"]).env("RUSTC_BOOTSTRAP", "1").current_dir(folder),
    )?;
    let about = output_of("rustc", &["-vV"]).unwrap_or_default();
    let host = about.lines().find_map(|line| line.strip_prefix("host: "));
    Ok(folder.join("target").join(host.context("rustc does not say its host")?).join("release"))
}

fn succeed(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("cannot start {command:?}"))?;
    if !status.success() {
        bail!("{command:?} ended with {status}");
    }
    Ok(())
}
