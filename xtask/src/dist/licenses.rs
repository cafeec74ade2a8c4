//! The license texts of the libraries in the binary, which must accompany it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use super::capture;
use crate::cargo;

/// Every library with its license, followed by each distinct license text and who uses it.
pub(super) fn of_dependencies() -> Result<String> {
    let tree = ["tree", "--locked", "--package=plimsoll", "--edges=normal", "--prefix=none"];
    let tree = capture(cargo::command().args(tree))?;
    let used: BTreeSet<Vec<&str>> =
        tree.lines().map(|line| line.split(' ').take(2).collect()).collect();
    let host = capture(Command::new("rustc").args(["--print", "host-tuple"]))?;
    let metadata = ["metadata", "--locked", "--format-version=1", "--filter-platform", host.trim()];
    let metadata: Value = serde_json::from_str(&capture(cargo::command().args(metadata))?)?;

    let mut list = String::from("Plimsoll is built from these libraries:\n\n");
    let mut texts: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for package in metadata["packages"].as_array().context("cargo metadata lists no packages")? {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        let (name, version) = (field("name"), format!("v{}", field("version")));
        if package["source"].is_null() || !used.contains(&vec![name, &version]) {
            continue;
        }
        list += &format!("{name} {version}: {}\n", field("license"));
        let directory = Path::new(field("manifest_path")).parent().context("no manifest path")?;
        let mut own = license_files(directory)?;
        if name == "rdkafka-sys" {
            own.extend(license_files(&directory.join("librdkafka"))?);
        }
        for text in own {
            texts.entry(text).or_default().insert(name);
        }
    }
    for (text, users) in texts {
        list += &format!("\n======== {}\n\n{text}\n", Vec::from_iter(users).join(", "));
    }
    Ok(list)
}

fn license_files(directory: &Path) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        let named = ["LICENSE", "COPYING", "NOTICE"].iter().any(|start| name.starts_with(start));
        if named && entry.path().is_file() {
            texts.push(String::from_utf8_lossy(&fs::read(entry.path())?).trim_end().to_owned());
        }
    }
    Ok(texts)
}
