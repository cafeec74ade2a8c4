//! Finds PostgreSQL's programs, in the machine's packages or the cache directory.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};

use crate::playground::installation::{cache_dir, find_program, is_version};

/// The oldest major version that an agent supports.
const OLDEST: u32 = 15;

/// PostgreSQL's programs on this machine.
#[derive(Debug, Clone)]
pub struct Installation {
    /// As the server names it: `15.18`.
    pub version: String,
    pub(super) cache: PathBuf,
    pub(in crate::playground) bin: PathBuf,
}

impl Installation {
    /// Finds the installation that matches `version` (`18`, `15.18`). By default that is the machine's newest
    /// package, or else the newest one in the cache.
    ///
    /// # Errors
    /// It is not installed: names the versions that are, and how to get more.
    pub fn find(version: Option<&str>) -> Result<Installation> {
        let cache = cache_dir()?;
        let on_path = find_program("postgres").and_then(|program| Ok(program.canonicalize()?));
        let places = [
            // Debian's and Ubuntu's packages, then the PostgreSQL project's RPMs.
            bin_directories(Path::new("/usr/lib/postgresql"), ""),
            bin_directories(Path::new("/usr"), "pgsql-"),
            on_path.iter().filter_map(|program| Some(program.parent()?.to_owned())).collect(),
            bin_directories(&cache, "postgresql-"),
        ];
        let mut others = Vec::new();
        for bin in places.concat() {
            let Some(found) = version_in(&bin) else { continue };
            if major(&found) >= OLDEST && version.is_none_or(|wanted| is_version(&found, wanted)) {
                return Ok(Installation { version: found, cache, bin });
            }
            others.push(found);
        }
        let others = if others.is_empty() { "none".to_owned() } else { others.join(", ") };
        let wanted = version.map_or_else(|| format!("{OLDEST} or later"), |one| format!("{one:?}"));
        bail!(
            "PostgreSQL {wanted} is not installed, or is older than {OLDEST}; found {others}. Install the \
             package postgresql (postgresql-server on Fedora), or put an installation into \
             {}/postgresql-VERSION (PLIMSOLL_SERVERS sets that directory)",
            cache.display()
        )
    }

    /// One of its programs, such as `psql`.
    pub fn program(&self, name: &str) -> PathBuf {
        self.bin.join(name)
    }

    /// Differs between two builds of a version, and between users.
    pub(super) fn fingerprint(&self) -> u32 {
        let user = rustix::process::geteuid().as_raw().to_le_bytes();
        crc32fast::hash(&[self.bin.as_os_str().as_bytes(), &user].concat())
    }
}

/// `PARENT/PREFIX*/bin`, the highest name first.
fn bin_directories(parent: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(parent).into_iter().flatten().flatten();
    let named = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    let mut found: Vec<PathBuf> = named.map(|entry| entry.path().join("bin")).collect();
    found.sort_by(|one, other| other.cmp(one));
    found
}

/// From `postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)`. `None` if there is no working server.
fn version_in(bin: &Path) -> Option<String> {
    let output = Command::new(bin.join("postgres")).arg("--version").output().ok()?;
    String::from_utf8_lossy(&output.stdout).split_whitespace().nth(2).map(str::to_owned)
}

fn major(version: &str) -> u32 {
    let digits = version.split(|letter: char| !letter.is_ascii_digit()).next();
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
}
