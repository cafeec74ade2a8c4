//! Packages of another Debian suite, unpacked without root and without running any package script.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::shell::run_quietly;

const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// What to take from a suite.
#[derive(Debug)]
pub struct Packages<'a> {
    pub suite: &'a str,
    pub with_dependencies: &'a [&'a str],
    pub without_dependencies: &'a [&'a str],
}

/// Unpacks the packages into `root/` of `place`, which must be an absolute path.
pub fn unpack(mirror: &str, packages: &Packages, place: &Path, log: &Path) -> Result<()> {
    let (apt, root) = (place.join("apt"), place.join("root"));
    if apt.exists() || root.exists() {
        fs::remove_dir_all(place).context("remove an unfinished installation")?;
    }
    download(mirror, packages, &apt, log)
        .with_context(|| format!("cannot fetch packages from Debian {}", packages.suite))?;
    for entry in fs::read_dir(apt.join("archives"))? {
        let package = entry?.path();
        if package.extension().is_some_and(|ending| ending == "deb") {
            run_quietly(Command::new("dpkg-deb").arg("-x").arg(&package).arg(&root), log)?;
        }
    }
    Ok(fs::remove_dir_all(&apt)?)
}

/// Runs apt with package lists of its own in `state`, as on a machine where nothing is installed.
fn download(mirror: &str, packages: &Packages, state: &Path, log: &Path) -> Result<()> {
    let Packages { suite, with_dependencies, without_dependencies } = *packages;
    for folder in ["lists/partial", "archives/partial", "empty"] {
        fs::create_dir_all(state.join(folder))?;
    }
    fs::write(state.join("status"), "")?;
    let source = format!("deb [signed-by={KEYRING}] {mirror} {suite} main\n");
    fs::write(state.join("sources.list"), source)?;
    let apt = |arguments: &[&str]| {
        let mut command = Command::new("apt-get");
        command.current_dir(state.join("archives"));
        for (option, path) in [
            ("Etc::SourceList", "sources.list"),
            ("Etc::SourceParts", "empty"),
            ("Etc::PreferencesParts", "empty"),
            ("State", ""),
            ("State::status", "status"),
            ("Cache", ""),
        ] {
            command.arg("-o").arg(format!("Dir::{option}={}", state.join(path).display()));
        }
        run_quietly(command.args(["-o", "Acquire::Languages=none"]).args(arguments), log)
    };
    apt(&["update"])?;
    apt(&[&["download"], without_dependencies].concat())?;
    apt(&[&["install", "-y", "--download-only", "--no-install-recommends"], with_dependencies]
        .concat())
}
