//! Builds the `plimsoll` binary of a release, from which the upgrade tests start, or which a benchmark compares with.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cargo;

/// The release from which a rolling upgrade can start.
pub const LAST: &str = "f6488349";

/// Returns the path of the released binary, building it on the first call. Its source tree is `source`, beside it.
///
/// # Errors
/// Git or the commit is missing, or the build fails.
pub fn build(commit: &str) -> Result<PathBuf> {
    let target = cargo::target_dir()?;
    let dir = target.join("released").join(commit);
    let binary = dir.join("plimsoll");
    if binary.exists() {
        return Ok(binary);
    }
    println!("building release {commit}; later runs reuse {}", binary.display());
    let (source, output) = (dir.join("source"), dir.join("output"));
    extract(commit, &source)?;
    let manifest = source.join("Cargo.toml");
    let current = fs::read_to_string(cargo::workspace().join("Cargo.toml"))?;
    fs::write(&manifest, with_profiles_of(&current, &fs::read_to_string(&manifest)?))?;
    // There are no examples. Asking for them selects the dependency features of a test build.
    let arguments = ["--workspace", "--bin", "plimsoll", "--examples"];
    let settings = ["codegen-units=20", "incremental=false"];
    compile(&manifest, (&target, &output), &arguments, ("dev", &settings))?;
    fs::rename(output.join("debug/plimsoll"), &binary).context("move the released binary")?;
    Ok(binary)
}

/// As [`build`], optimized with the release's own profile.
///
/// # Errors
/// As [`build`].
pub fn build_optimized(commit: &str) -> Result<PathBuf> {
    let target = cargo::target_dir()?;
    let dir = target.join("released").join(format!("{commit}-optimized"));
    let (manifest, output) = (dir.join("source/Cargo.toml"), dir.join("output"));
    let binary = output.join("release/plimsoll");
    if !binary.exists() {
        println!("building release {commit}; later runs reuse {}", binary.display());
        extract(commit, &dir.join("source"))?;
        let arguments =
            ["--release", "--package=plimsoll", "--package=xtask-workloads", "--bin=plimsoll"];
        // It does not change the code.
        compile(&manifest, (&target, &output), &arguments, ("release", &["strip='debuginfo'"]))?;
    }
    Ok(binary)
}

fn extract(commit: &str, source: &Path) -> Result<()> {
    fs::create_dir_all(source).with_context(|| format!("create {}", source.display()))?;
    let archive = source.with_extension("tar");
    let mut git = Command::new("git");
    git.current_dir(cargo::workspace()).args(["archive", "--output"]).arg(&archive).arg(commit);
    let done = git.output().context("cannot run git, which the upgrade tests need; install it")?;
    ensure!(
        done.status.success(),
        "cannot read commit {commit}: {}\nThe upgrade tests need a git clone with full history. \
         In a shallow clone, run `git fetch --unshallow`.",
        String::from_utf8_lossy(&done.stderr).trim()
    );
    let tar = Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(source).status();
    ensure!(tar.context("cannot run tar")?.success(), "cannot unpack {}", archive.display());
    // A newer compiler finds more for the release's lints.
    let manifest = source.join("Cargo.toml");
    fs::write(&manifest, fs::read_to_string(&manifest)?.replace("= \"deny\"", "= \"allow\""))?;
    Ok(fs::remove_file(archive)?)
}

/// The manifest `released` with the `[profile.*]` tables of `current`. The first release optimizes every
/// dependency, which takes far longer and shares nothing with the current build.
fn with_profiles_of(current: &str, released: &str) -> String {
    let tables = |manifest: &str, profiles: bool| -> String {
        let mut in_profile = false;
        let lines = manifest.split_inclusive('\n').filter(|line| {
            if line.starts_with('[') {
                in_profile = line.starts_with("[profile.");
            }
            in_profile == profiles
        });
        lines.collect()
    };
    format!("{}\n{}", tables(released, false), tables(current, true))
}

/// Reuses the dependencies compiled in `target`, and puts the binary under `output`, so that the one in `target` stays
/// the current one.
///
/// Cargo names compiled files by package, version, relative path and profile. `settings` that no other build uses keep
/// it from mistaking one release's crates for another's, or for the current ones.
fn compile(
    manifest: &Path,
    (target, output): (&Path, &Path),
    arguments: &[&str],
    (profile, settings): (&str, &[&str]),
) -> Result<()> {
    let mut command = cargo::command();
    command.env("CARGO_BUILD_BUILD_DIR", target).args(["build", "--locked"]).args(arguments);
    command.arg("--manifest-path").arg(manifest).arg("--target-dir").arg(output);
    let lock = fs::read_to_string(manifest.with_file_name("Cargo.lock"))?;
    let names = lock.lines().filter_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"'));
    for package in names.filter(|name| name.starts_with("plimsoll")) {
        for setting in settings {
            command.arg("--config").arg(format!("profile.{profile}.package.{package}.{setting}"));
        }
    }
    let status = command.status().context("cannot start cargo")?;
    ensure!(status.success(), "building {} failed: cargo ended with {status}", manifest.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_profiles_are_replaced() {
        let released = "[workspace]\na = 1\n[profile.dev]\nb = 1\n[package]\nc = 1\n";
        let current = "[workspace]\na = 2\n[profile.dev.package]\nb = 2\n[package]\nc = 2\n";
        assert_eq!(
            with_profiles_of(current, released),
            "[workspace]\na = 1\n[package]\nc = 1\n\n[profile.dev.package]\nb = 2\n"
        );
    }
}
