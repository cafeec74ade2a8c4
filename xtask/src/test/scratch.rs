//! A directory in memory for the tests' clusters, each of which writes hundreds of megabytes at its start.

use std::path::{Path, PathBuf};

use crate::shell::output_of;

const VARIABLE: &str = "PLIMSOLL_TEST_DIR";
const TMPFS: &str = "/dev/shm";
/// Several clusters run at once, and the largest holds about 2 GiB.
const NEEDED_KIB: u64 = 8 << 20;

/// Removed when dropped, unless `PLIMSOLL_TEST_KEEP` is set.
pub struct Scratch(PathBuf);

impl Scratch {
    /// `None` if the user has chosen a directory, or memory is short.
    pub fn in_memory() -> Option<Scratch> {
        if std::env::var_os(VARIABLE).is_some() {
            return None;
        }
        let free = output_of("df", &["--output=avail", "-k", TMPFS])?;
        let free: u64 = free.split_whitespace().last()?.parse().ok()?;
        let memory = std::fs::read_to_string("/proc/meminfo").ok()?;
        let available = memory.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
        let available: u64 = available.split_whitespace().next()?.parse().ok()?;
        // The servers need as much again.
        if free < NEEDED_KIB || available < 2 * NEEDED_KIB {
            return None;
        }
        let path = Path::new(TMPFS).join(format!("plimsoll-test-{}", std::process::id()));
        std::fs::create_dir(&path).ok()?;
        Some(Scratch(path))
    }

    /// The environment variable that tells the tests.
    pub fn variable(&self) -> (&'static str, &Path) {
        (VARIABLE, &self.0)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if std::env::var_os("PLIMSOLL_TEST_KEEP").is_none()
            && let Err(error) = std::fs::remove_dir_all(&self.0)
        {
            eprintln!("warning: cannot remove {}: {error}", self.0.display());
        }
    }
}
