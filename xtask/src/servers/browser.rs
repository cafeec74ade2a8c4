//! Chromium, and the library that drives it in the dashboard's test.

use std::path::PathBuf;

use anyhow::Result;

use super::cache_dir;
use super::libraries::{node, once};
use crate::shell::output_of;

/// What `npm ci` reads.
const FILES: [(&str, &str); 2] = [
    ("package.json", include_str!("browser/package.json")),
    ("package-lock.json", include_str!("browser/package-lock.json")),
];

/// Whether one of the programs that `tests/servers/dashboard/browser.js` looks for is on PATH.
pub fn has_chromium() -> bool {
    let names = ["chromium", "chromium-browser", "google-chrome"];
    names.iter().any(|name| output_of(name, &["--version"]).is_some())
}

/// Installs playwright-core, which brings no browser of its own. Returns its `node_modules`.
///
/// # Errors
/// The installation failed.
pub fn install_driver() -> Result<PathBuf> {
    let (cache, wanted) = (cache_dir()?, FILES.map(|(_, text)| text).concat());
    once(&cache, "browser", &wanted, |place, log| node(place, log, &FILES))?;
    Ok(cache.join("browser/node_modules"))
}
