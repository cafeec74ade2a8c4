//! `cargo package` takes every product crate, with all that it needs to compile.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{capture, cargo, files_in, included_files, product_code};

#[test]
fn every_package_has_its_sources_included_files_and_licenses_long() -> Result<()> {
    let metadata = capture(cargo().args(["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let members = metadata["packages"].as_array().context("no packages")?;
    let (products, tools): (Vec<_>, Vec<_>) =
        members.iter().partition(|member| member["publish"].is_null());
    ensure!(products.iter().any(|product| product["name"] == "plimsoll"));

    let out = tempfile::tempdir()?;
    let mut package = cargo();
    package.args(["package", "--workspace", "--no-verify", "--allow-dirty", "--locked"]);
    for tool in tools {
        package.arg("--exclude").arg(tool["name"].as_str().context("no name")?);
    }
    capture(package.arg("--target-dir").arg(out.path()))?;

    let mut includes = 0;
    for product in products {
        let field = |name: &str| product[name].as_str().unwrap_or_default();
        let name = format!("{}-{}", field("name"), field("version"));
        let archive = out.path().join(format!("package/{name}.crate"));
        capture(Command::new("tar").arg("-xf").arg(archive).current_dir(out.path()))?;
        let unpacked = out.path().join(&name);

        let source = Path::new(field("manifest_path")).with_file_name("");
        let mut wanted = BTreeSet::new();
        wanted.extend(["README.md", "LICENSE-MIT", "LICENSE-APACHE"].map(|file| source.join(file)));
        wanted.extend(product_code(&source.join("src"))?.into_iter().map(|(file, _)| file));
        let included = included_files(&source.join("src"))?;
        includes += included.len();
        wanted.extend(included);
        for file in wanted {
            let file = file.strip_prefix(&source)?;
            ensure!(unpacked.join(file).is_file(), "{name} lacks {}", file.display());
        }
        for file in files_in(&unpacked)? {
            ensure!(
                file.extension().is_none_or(|end| end != "key"),
                "{} is packed",
                file.display()
            );
        }
    }
    ensure!(includes > 0, "the scan for include_str! found nothing");
    Ok(())
}
