//! `cargo xtask dist`: builds a tarball, a `.deb` and the libraries for applications. docs/start/install.md says what they contain.

mod deb;
mod files;
mod libraries;
mod licenses;
mod manual;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::shell::output_of;
use crate::{cargo, servers};

/// Options of `cargo xtask dist`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Package this binary instead of building one in release mode.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Build only the packages for Python, Node and Rust applications.
    #[arg(long, conflicts_with = "binary")]
    libraries: bool,
    /// Where to write the packages. Default: target/dist.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// Builds the packages, and prints their paths.
///
/// # Errors
/// A tool is missing and cannot be installed, or fails.
pub fn run(args: &Args) -> Result<()> {
    let out = std::path::absolute(args.out.clone().unwrap_or(cargo::target_dir()?.join("dist")))?;
    for path in libraries::build(&out)? {
        println!("{}", path.display());
    }
    if args.libraries {
        return Ok(());
    }
    with_staged_files(args.binary.as_deref(), &out, |staging, name, version| {
        println!("{}", tarball(staging, name, &out)?.display());
        if has_dpkg() {
            println!("{}", deb::build(&staging.join(name), staging, version, 6, &out)?.display());
        } else {
            eprintln!("warning: no .deb was built: that needs Debian or Ubuntu");
        }
        Ok(())
    })
}

/// Builds only the `.deb`, with the fastest compression, and returns its path.
///
/// # Errors
/// As [`run`].
pub fn quick_deb(binary: Option<&Path>, out: &Path) -> Result<PathBuf> {
    with_staged_files(binary, out, |staging, name, version| {
        deb::build(&staging.join(name), staging, version, 1, out)
    })
}

fn has_dpkg() -> bool {
    output_of("dpkg", &["--version"]).is_some()
}

/// Calls `pack` with the staging directory, the name of the prefix in it, and the version.
fn with_staged_files<T>(
    binary: Option<&Path>,
    out: &Path,
    pack: impl FnOnce(&Path, &str, &str) -> Result<T>,
) -> Result<T> {
    if has_dpkg() {
        servers::install_packages(&["gcc", "libc6-dev", "binutils", "dpkg-dev"])?;
    }
    let binary = match binary {
        Some(binary) => std::path::absolute(binary)?,
        None => {
            cargo::run(&[
                "build",
                "--release",
                "--locked",
                "--package=plimsoll",
                "--bin=plimsoll",
            ])?;
            cargo::target_dir()?.join("release/plimsoll")
        }
    };
    let said = capture(Command::new(&binary).arg("--version"))?;
    let version = said.strip_prefix("plimsoll ").and_then(|rest| rest.split_whitespace().next());
    let version = version.with_context(|| format!("{} is not plimsoll", binary.display()))?;

    let staging = out.join(".plimsoll-staging");
    if staging.exists() {
        fs::remove_dir_all(&staging).with_context(|| format!("remove {}", staging.display()))?;
    }
    let name = format!("plimsoll-{version}-{}-linux", std::env::consts::ARCH);
    files::stage(&binary, &staging.join(&name))?;
    let packed = pack(&staging, &name, version)?;
    fs::remove_dir_all(&staging).with_context(|| format!("remove {}", staging.display()))?;
    Ok(packed)
}

fn tarball(staging: &Path, name: &str, out: &Path) -> Result<PathBuf> {
    let script = staging.join(name).join("install.sh");
    files::copy("ops/tarball/install.sh", &script)?;
    let file = out.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=root:0", "--group=root:0"]);
    capture(tar.args(["--mode=u=rwX,go=rX", "--file"]).arg(&file).arg(name).current_dir(staging))?;
    fs::remove_file(script)?;
    Ok(file)
}

/// Runs a program, and returns its standard output.
fn capture(command: &mut Command) -> Result<String> {
    let done = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let errors = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{command:?} ended with {}: {}", done.status, errors.trim());
    Ok(String::from_utf8(done.stdout)?)
}
