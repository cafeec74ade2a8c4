//! The Docker build context, checked without a Docker engine.

use std::fs::read_to_string;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{ROOT, capture, cargo, files_in, included_files};

/// Copies what `.dockerignore` lets through. Understands only `*`, followed by `!PATH` lines.
fn copy_context(to: &Path) -> Result<()> {
    let text = read_to_string(Path::new(ROOT).join(".dockerignore"))?;
    let mut rules = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    ensure!(rules.next() == Some("*"), ".dockerignore must begin by ignoring everything");
    let mut copy = Command::new("cp");
    for rule in rules {
        let name = rule.strip_prefix('!').filter(|name| !name.contains(['*', '?', '[']));
        copy.arg(name.with_context(|| format!("this test does not understand the rule {rule}"))?);
    }
    capture(copy.args(["-a", "--parents"]).arg(to).current_dir(ROOT)).map(drop)
}

#[test]
fn the_build_context_has_what_the_dockerfile_and_cargo_read() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let context = directory.path().canonicalize()?;
    copy_context(&context)?;

    let dockerfile = read_to_string(Path::new(ROOT).join("Dockerfile"))?;
    let mut copies = dockerfile.lines().filter_map(|line| line.strip_prefix("COPY "));
    ensure!(copies.next() == Some(". ."), "the build stage must copy the whole context");
    for copy in copies.filter(|copy| !copy.starts_with("--from=")) {
        for source in copy.split(' ').rev().skip(1) {
            ensure!(context.join(source).exists(), "COPY {source}: it is not in the context");
        }
    }

    // Resolves the dependencies against Cargo.lock, and needs no downloads for other platforms.
    let tree = ["tree", "--locked", "--package=plimsoll", "--edges=normal,build"];
    capture(cargo().args(tree).current_dir(&context))?;
    let metadata = ["metadata", "--locked", "--no-deps", "--format-version=1"];
    let metadata: Value =
        serde_json::from_str(&capture(cargo().args(metadata).current_dir(&context))?)?;
    let mut files = files_in(&context)?;
    let members = metadata["packages"].as_array().context("no packages")?;
    for product in members.iter().filter(|member| member["publish"].is_null()) {
        let manifest = product["manifest_path"].as_str().context("no manifest")?;
        files.extend(included_files(&Path::new(manifest).with_file_name("src"))?);
    }
    for file in files {
        let inside = file.canonicalize().is_ok_and(|target| target.starts_with(&context));
        ensure!(inside, "{} leads out of the context", file.display());
    }
    Ok(())
}
