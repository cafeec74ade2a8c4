//! Builds the project's Dockerfile.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::{Engine, qualified, stand_ins};
use crate::cargo;
use crate::shell::run_quietly;

/// Replaces the stage that compiles.
const PREBUILT: &str = "FROM scratch AS build\nCOPY plimsoll /source/target/release/plimsoll\n";

/// Builds `plimsoll:TAG`, and returns its full name. With `binary`, nothing is compiled.
pub fn build(engine: &Engine, binary: Option<&Path>, tag: &str) -> Result<String> {
    let mut build = match &engine.podman {
        Some(podman) => stand_ins::builder(podman)?,
        None => {
            let mut docker = engine.client()?;
            docker.arg("build");
            docker
        }
    };
    if engine.podman.is_some() && binary.is_none() {
        build.args(stand_ins::rust_mounts(&engine.directory)?);
    }
    let context = match binary {
        Some(binary) => prebuilt_context(binary, &engine.directory)?,
        None => cargo::workspace(),
    };
    let (name, log) = (qualified(&format!("plimsoll:{tag}")), engine.directory.join("build.log"));
    println!("image: building plimsoll:{tag} (log: {})", log.display());
    run_quietly(build.args(["--force-rm", "--tag", &name]).arg(context), &log)?;
    Ok(name)
}

/// A build context with the binary and the Dockerfile's last stage.
fn prebuilt_context(binary: &Path, directory: &Path) -> Result<PathBuf> {
    let context = directory.join("prebuilt");
    fs::create_dir_all(&context)?;
    fs::copy(binary, context.join("plimsoll"))
        .with_context(|| format!("cannot copy {}", binary.display()))?;
    for license in ["LICENSE-APACHE", "LICENSE-MIT"] {
        fs::copy(cargo::workspace().join(license), context.join(license))?;
    }
    let dockerfile = fs::read_to_string(cargo::workspace().join("Dockerfile"))?;
    let last_stage = dockerfile.rfind("\nFROM ").context("the Dockerfile has no second stage")?;
    fs::write(context.join("Dockerfile"), [PREBUILT, &dockerfile[last_stage..]].concat())?;
    Ok(context)
}
