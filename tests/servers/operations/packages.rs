//! The `.deb` and the tarball of `cargo xtask dist`, unpacked outside the checkout.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::manual::{check_links, pages_below};
use crate::packaging::{capture, cargo, files_in};
use crate::support::playground::PLIMSOLL;
use crate::support::{Context, Flavor, Result, ensure, http, sql};

const INSTALLED: [&str; 16] = [
    "share/man/man1/plimsoll.1.gz",
    "share/man/man1/plimsoll-agent.1.gz",
    "share/bash-completion/completions/plimsoll",
    "share/fish/vendor_completions.d/plimsoll.fish",
    "share/plimsoll/plimsoll.example.toml",
    "share/plimsoll/alerts.yml",
    "share/plimsoll/grafana.json",
    "share/doc/plimsoll/LICENSE-APACHE",
    "share/doc/plimsoll/LICENSE-MIT",
    "share/doc/plimsoll/THIRD-PARTY-LICENSES",
    "share/doc/plimsoll/CHANGELOG.md",
    "share/doc/plimsoll/docs/operate/upgrade.md",
    "share/doc/plimsoll/docs/reference/errors.md",
    "share/doc/plimsoll/docs/reference/compatibility.md",
    "share/doc/plimsoll/docs/start/install.md",
    "share/doc/plimsoll/docs/operate/runbook.md",
];

#[test]
fn both_packages_run_the_playground_on_mariadb_long() {
    crate::support::run(Flavor::Mariadb, async |_| {
        let directory = tempfile::tempdir()?;
        let home = directory.path();
        let out = home.join("dist");
        capture(cargo().args(["xtask", "dist", "--binary", PLIMSOLL, "--out"]).arg(&out))?;

        let usr = unpack_deb(&package(&out, ".deb")?, home)?;
        check_files(&usr, Path::new("/usr"), "share/zsh/vendor-completions/_plimsoll")?;
        let prefix = install_tarball(&package(&out, ".tar.gz")?, home)?;
        check_files(&prefix, &prefix, "share/zsh/site-functions/_plimsoll")?;
        for prefix in [usr, prefix] {
            commits_a_write(&prefix, home).await?;
            hints_need_no_checkout(&prefix, home)?;
        }
        Ok(())
    });
}

fn package(out: &Path, ending: &str) -> Result<PathBuf> {
    let found = files_in(out)?.into_iter().find(|file| file.to_string_lossy().ends_with(ending));
    found.with_context(|| format!("no {ending} was built"))
}

fn unpack_deb(deb: &Path, home: &Path) -> Result<PathBuf> {
    let root = home.join("root");
    capture(Command::new("dpkg-deb").arg("--raw-extract").arg(deb).arg(&root))?;
    let depends = capture(Command::new("dpkg-deb").arg("--field").arg(deb).arg("Depends"))?;
    ensure!(depends.contains("libc6 (>= "), "Depends: {depends}");
    ensure!(root.join("etc/needrestart/conf.d/plimsoll.conf").is_file());
    for script in ["postinst", "postrm"] {
        capture(Command::new("sh").arg("-n").arg(root.join("DEBIAN").join(script)))?;
    }
    Ok(root.join("usr"))
}

fn install_tarball(tarball: &Path, home: &Path) -> Result<PathBuf> {
    let (unpacked, prefix) = (home.join("unpacked"), home.join("prefix"));
    std::fs::create_dir(&unpacked)?;
    let mut tar = Command::new("tar");
    capture(tar.arg("-xf").arg(tarball).arg("--strip-components=1").current_dir(&unpacked))?;
    capture(Command::new(unpacked.join("install.sh")).arg(&prefix))?;
    std::fs::remove_dir_all(unpacked)?;
    Ok(prefix)
}

/// `installed_at` is the prefix that the units must name.
fn check_files(prefix: &Path, installed_at: &Path, zsh: &str) -> Result<()> {
    for file in INSTALLED.into_iter().chain([zsh]) {
        let found = prefix.join(file).metadata().with_context(|| file.to_owned())?;
        ensure!(found.len() > 0, "{file} is empty");
        ensure!(found.permissions().mode() & 0o7777 == 0o644, "{file}: {:?}", found.permissions());
    }
    let (links, dead) = check_links(&pages_below(&prefix.join("share/doc/plimsoll")));
    ensure!(links > 100, "the packaged manual has only {links} links");
    ensure!(dead.is_empty(), "dead links in the packaged manual:\n{}", dead.join("\n"));
    let binary = installed_at.join("bin/plimsoll");
    for role in ["agent", "coordinator", "router"] {
        let unit = prefix.join(format!("lib/systemd/system/plimsoll-{role}.service"));
        let unit = std::fs::read_to_string(unit)?;
        ensure!(unit.contains(&format!("\nExecStart={} {role} ", binary.display())), "{unit}");
    }
    let licenses = std::fs::read_to_string(prefix.join("share/doc/plimsoll/THIRD-PARTY-LICENSES"))?;
    ensure!(licenses.contains("\ntokio v") && licenses.contains("Tokio Contributors"));
    let sections = capture(Command::new("readelf").arg("-SW").arg(prefix.join("bin/plimsoll")))?;
    ensure!(sections.contains(".text") && !sections.contains(".symtab"), "not stripped");
    Ok(())
}

/// The installed binary, as a new user would start it.
fn plimsoll(prefix: &Path, home: &Path) -> Command {
    let mut command = Command::new(prefix.join("bin/plimsoll"));
    command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", home).current_dir(home);
    command
}

async fn commits_a_write(prefix: &Path, home: &Path) -> Result<()> {
    let mut command = plimsoll(prefix, home);
    command.args(["playground", "--server", "mariadb"]);
    let mut play = plimsoll_driver::Playground::spawn(&prefix.join("bin/plimsoll"), command)?;
    play.usable().await?;
    let source = play.source()?;
    let write = ["CREATE DATABASE d", "CREATE TABLE d.t (i INT KEY)", "INSERT INTO d.t VALUES (7)"];
    sql::run(&source, &write).await?;
    let replica = play.replicas()?.pop().context("no replica")?;
    let token = http::token(&source.agent.http).await?;
    http::applied(&replica.agent.http, &token, Duration::from_secs(25)).await?;
    ensure!(sql::number(&replica, "SELECT i FROM d.t").await? == 7);
    play.end().await
}

fn hints_need_no_checkout(prefix: &Path, home: &Path) -> Result<()> {
    let mut command = plimsoll(prefix, home);
    let done =
        command.args(["playground", "--server", "mysql", "--server-version", "1"]).output()?;
    let said = String::from_utf8_lossy(&done.stderr);
    ensure!(!done.status.success() && said.contains("install"), "{said}");
    ensure!(!said.contains("cargo"), "{said}");
    Ok(())
}
