//! The files that both packages install under their prefix.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::{capture, licenses, manual};
use crate::cargo;

/// Files and directories of the repository, and where they go.
const COPIED: [(&str, &str); 6] = [
    ("ops/systemd", "lib/systemd/system"),
    ("ops/alerts.yml", "share/plimsoll/alerts.yml"),
    ("ops/grafana.json", "share/plimsoll/grafana.json"),
    ("LICENSE-APACHE", "share/doc/plimsoll/LICENSE-APACHE"),
    ("LICENSE-MIT", "share/doc/plimsoll/LICENSE-MIT"),
    ("schemas", "share/doc/plimsoll/schemas"),
];

/// Subcommands of the binary, and where their output goes.
const GENERATED: [([&str; 2], &str); 4] = [
    (["config", "example"], "share/plimsoll/plimsoll.example.toml"),
    (["completions", "bash"], "share/bash-completion/completions/plimsoll"),
    (["completions", "zsh"], "share/zsh/site-functions/_plimsoll"),
    (["completions", "fish"], "share/fish/vendor_completions.d/plimsoll.fish"),
];

/// Fills `prefix` with `bin`, `lib` and `share`.
pub(super) fn stage(binary: &Path, prefix: &Path) -> Result<()> {
    let stripped = prefix.join("bin/plimsoll");
    make_parent(&stripped)?;
    capture(Command::new("strip").arg("-o").arg(&stripped).arg(binary))?;
    for (from, to) in COPIED {
        copy(from, &prefix.join(to))?;
    }
    manual::stage(&prefix.join("share/doc/plimsoll"))?;
    for (arguments, to) in GENERATED {
        write(&prefix.join(to), &capture(Command::new(&stripped).args(arguments))?)?;
    }
    let man = prefix.join("share/man/man1");
    capture(Command::new(&stripped).args(["man", "--out"]).arg(&man))?;
    capture(Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(&man))?;
    write(&prefix.join("share/doc/plimsoll/THIRD-PARTY-LICENSES"), &licenses::of_dependencies()?)
}

/// Copies a file or directory of the repository.
pub(super) fn copy(from: &str, to: &Path) -> Result<()> {
    make_parent(to)?;
    capture(Command::new("cp").arg("-RLT").arg(cargo::workspace().join(from)).arg(to)).map(drop)
}

pub(super) fn write(file: &Path, text: &str) -> Result<()> {
    make_parent(file)?;
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}

pub(super) fn make_parent(file: &Path) -> Result<()> {
    let parent = file.parent().context("a path without a directory")?;
    fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))
}
