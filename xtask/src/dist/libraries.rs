//! Builds the packages for applications: a Python wheel, an npm package and the Rust crate.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use super::{VERSION, capture, files, has_dpkg};
use crate::cargo;
use crate::servers::examples::{self, Installed};
use crate::servers::install_packages;
use crate::shell::run_quietly;

/// Returns their paths.
pub fn build(out: &Path) -> Result<[PathBuf; 3]> {
    if has_dpkg() {
        install_packages(&["python3", "python3-venv"])?;
    }
    let Installed { python_bin, node_modules } = examples::install()?;
    let staging = out.join(".plimsoll-libraries");
    if staging.exists() {
        fs::remove_dir_all(&staging)?;
    }
    fs::create_dir_all(&staging)?;

    let mut pip = cargo::in_workspace(python_bin.join("pip"));
    pip.args(["wheel", "--no-index", "--no-build-isolation", "./clients/python", "--wheel-dir"]);
    capture(pip.arg(out))?;

    npm(&staging, &node_modules, out)?;

    let mut package = cargo::command();
    package.args(["package", "--package=plimsoll-tower", "--no-verify", "--exclude-lockfile"]);
    capture(package.args(["--allow-dirty", "--target-dir"]).arg(&staging))?;
    let name = format!("plimsoll-tower-{VERSION}.crate");
    fs::rename(staging.join("package").join(&name), out.join(&name))?;
    fs::remove_dir_all(staging)?;

    let names =
        [format!("plimsoll-{VERSION}-py3-none-any.whl"), format!("plimsoll-{VERSION}.tgz"), name];
    let paths = names.map(|name| out.join(name));
    ensure!(
        paths.iter().all(|path| path.exists()),
        "set the version {VERSION} in clients/python/pyproject.toml and clients/node/package.json"
    );
    // The wheel is built with mode 0600, and another user may have to upload it.
    fs::set_permissions(&paths[0], fs::Permissions::from_mode(0o644))?;
    Ok(paths)
}

/// The type declarations are generated from the JSDoc comments.
fn npm(staging: &Path, node_modules: &Path, out: &Path) -> Result<()> {
    let mut copy = cargo::in_workspace("cp");
    let package = staging.join("plimsoll");
    capture(copy.args(["-r", "clients/node"]).arg(&package))?;
    for license in ["LICENSE-MIT", "LICENSE-APACHE"] {
        files::copy(license, &package.join(license))?;
    }
    // These stand for the drivers' modules, and have their types.
    for driver in ["mysql2", "mysql2/promise", "pg"] {
        let file = package.join(format!("{}.d.ts", driver.replace('/', "-")));
        fs::write(file, format!("export * from '{driver}';\n"))?;
    }
    std::os::unix::fs::symlink(node_modules, staging.join("node_modules"))?;
    let mut tsc = Command::new(node_modules.join(".bin/tsc"));
    tsc.args(["--allowJs", "--noCheck", "--declaration", "--emitDeclarationOnly", "--strict"]);
    tsc.args(["--module", "nodenext", "plimsoll/index.js", "plimsoll/knex.js"]);
    run_quietly(tsc.current_dir(staging), &staging.join("tsc.log"))?;
    capture(Command::new("npm").args(["pack", "--pack-destination"]).arg(out).current_dir(package))
        .map(drop)
}
