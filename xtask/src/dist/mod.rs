//! `cargo xtask dist`: builds a tarball, a `.deb`, an image and the libraries for applications. docs/start/install.md says what they contain.

mod deb;
mod files;
mod image;
mod libraries;
mod licenses;
mod manual;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::shell::{capture, output_of};
use crate::{cargo, servers};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Options of `cargo xtask dist`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Package this binary instead of building one in release mode.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Build only the packages for Python, Node and Rust applications.
    #[arg(long, conflicts_with = "binary")]
    libraries: bool,
    /// Also build the container image, as an archive for `docker load`. Needs Docker, or root for Podman.
    #[arg(long, conflicts_with = "libraries")]
    image: bool,
    /// Fail unless this Git tag is `v` followed by the packages' version.
    #[arg(long)]
    tag: Option<String>,
    /// Where to write the packages. Default: target/dist.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// Builds the packages and `SHA256SUMS`, and prints their paths.
///
/// # Errors
/// The tag is not the version, or a tool is missing and cannot be installed, or fails.
pub fn run(args: &Args) -> Result<()> {
    check_tag(args.tag.as_deref(), VERSION)?;
    let out = std::path::absolute(args.out.clone().unwrap_or(cargo::target_dir()?.join("dist")))?;
    let mut built = Vec::from(libraries::build(&out)?);
    if !args.libraries {
        with_staged_files(args.binary.as_deref(), &out, |staging, name, version| {
            check_tag(args.tag.as_deref(), version).context("the binary has another version")?;
            built.push(tarball(staging, name, &out)?);
            if args.image {
                built.push(image::build(&staging.join(name).join("bin/plimsoll"), version, &out)?);
            }
            if has_dpkg() {
                built.push(deb::build(&staging.join(name), staging, version, 6, &out)?);
            } else {
                eprintln!("warning: no .deb was built: that needs Debian or Ubuntu");
            }
            Ok(())
        })?;
    }
    built.push(checksums(&built, &out)?);
    for path in built {
        println!("{}", path.display());
    }
    Ok(())
}

fn check_tag(tag: Option<&str>, version: &str) -> Result<()> {
    let Some(tag) = tag else { return Ok(()) };
    ensure!(
        tag.strip_prefix('v') == Some(version),
        "the tag is {tag:?}, but version {version} needs the tag v{version}"
    );
    Ok(())
}

/// Lists only `packages`, because `out` may also hold those of earlier builds.
fn checksums(packages: &[PathBuf], out: &Path) -> Result<PathBuf> {
    let names = packages.iter().filter_map(|path| path.file_name());
    let file = out.join("SHA256SUMS");
    files::write(&file, &capture(Command::new("sha256sum").args(names).current_dir(out))?)?;
    Ok(file)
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
        servers::install_packages(
            &[&servers::BUILD_PACKAGES[..], &["binutils", "dpkg-dev"]].concat(),
        )?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_must_be_v_and_the_whole_version() {
        assert!(check_tag(None, "1.2.3").is_ok());
        assert!(check_tag(Some("v1.2.3"), "1.2.3").is_ok());
        for tag in ["", "1.2.3", "v1.2", "v1.2.30", "v1.2.3-rc1"] {
            assert!(check_tag(Some(tag), "1.2.3").is_err(), "{tag}");
        }
    }
}
