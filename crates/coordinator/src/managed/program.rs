//! This host's etcd program, and which versions work together.

use std::fmt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

/// The first with learners.
pub(super) const OLDEST: Version = Version(3, 4);

/// Major and minor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Version(pub u8, pub u8);

impl Version {
    /// etcd runs as its `oldest` node's version, and admits only that and the next.
    pub fn can_join(self, oldest: Version) -> bool {
        (oldest..=Version(oldest.0, oldest.1.saturating_add(1))).contains(&self)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

pub(super) fn path() -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|folder| folder.join("etcd")).find(|file| file.is_file())
}

/// Runs the program only if it has changed. `None` if it is missing, or prints no version.
pub(super) fn version() -> Option<Version> {
    static KNOWN: Mutex<Option<(SystemTime, Option<Version>)>> = Mutex::new(None);
    let path = path()?;
    let modified = path.metadata().ok()?.modified().ok()?;
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    if known.is_none_or(|(at, _)| at != modified) {
        let output = Command::new(path)
            .arg("--version")
            .env_clear()
            .env("ETCD_UNSUPPORTED_ARCH", "arm64")
            .output()
            .ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let mut numbers = text
            .split_once("etcd Version: ")
            .unwrap_or_default()
            .1
            .split('.')
            .map_while(|part| part.parse().ok());
        *known = Some((
            modified,
            numbers.next().zip(numbers.next()).map(|(major, minor)| Version(major, minor)),
        ));
    }
    known.and_then(|(_, version)| version)
}

/// Whether the etcd program is on `PATH`, and not too old.
pub fn etcd_is_installed() -> bool {
    path().is_some() && version().is_none_or(|version| version >= OLDEST)
}
