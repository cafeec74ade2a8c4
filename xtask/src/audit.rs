//! `cargo xtask audit`: checks the workspace's dependencies against `.config/deny.toml`.

use anyhow::{Context, Result, ensure};

use crate::{cargo, servers};

/// Options of `cargo xtask audit`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Check only licenses, banned crates and sources. That works offline once the crates are downloaded.
    #[arg(long)]
    no_advisories: bool,
}

/// Runs cargo-deny, and installs it first if it is missing.
///
/// # Errors
/// A dependency violates the policy, or the advisory database cannot be fetched.
pub fn run(args: &Args) -> Result<()> {
    let program = servers::tools::cargo_deny()?;
    let passes = |checks: &[&str]| -> Result<bool> {
        let mut deny = cargo::in_workspace(&program);
        deny.args(["--workspace", "--locked", "check", "--config", ".config/deny.toml"]);
        Ok(deny.args(checks).status().context("cannot start cargo-deny")?.success())
    };
    let allowed = passes(&["licenses", "bans", "sources"])?;
    ensure!(allowed, "the dependencies did not pass the checks of .config/deny.toml");
    if !args.no_advisories {
        let clean = passes(&["advisories"])?;
        ensure!(clean, "the advisory check failed; without network access, pass --no-advisories");
    }
    Ok(())
}
