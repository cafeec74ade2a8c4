//! Settings and directories that tests take from environment variables.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{Context, Result};
use tempfile::TempDir;

/// How many faults a chaos test injects.
pub const FAULTS: &str = "PLIMSOLL_TEST_FAULTS";

/// The variable's value, if it is set. Panics if that is not a number.
pub fn number<T: FromStr<Err: Display>>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok()?;
    Some(text.parse::<T>().unwrap_or_else(|error| panic!("{name}={text}: {error}")))
}

/// Where `cargo xtask servers` installs everything except system packages.
pub fn cache() -> Result<PathBuf> {
    match std::env::var_os("PLIMSOLL_SERVERS") {
        Some(dir) => Ok(dir.into()),
        None => {
            Ok(Path::new(&std::env::var_os("HOME").context("HOME")?)
                .join(".cache/plimsoll/servers"))
        }
    }
}

/// A temporary directory for a server's files, in `PLIMSOLL_TEST_DIR` if that is set.
pub fn server_directory() -> Result<TempDir> {
    let parent = std::env::var_os("PLIMSOLL_TEST_DIR");
    Ok(tempfile::tempdir_in(parent.map_or_else(std::env::temp_dir, PathBuf::from))?)
}
