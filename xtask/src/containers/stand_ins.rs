//! Stand-ins for the official images, from Debian 12's packages and this machine's Rust toolchain.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::podman::Podman;
use super::{Base, qualified};
use crate::shell::{capture, run_quietly};
use crate::{cargo, debootstrap};

/// The root file system of `debian:bookworm-slim`, and the script that completes it.
const SLIM: (&str, &str) = (
    "slim",
    // The Dockerfile would install these, but Podman has no network.
    "apt-get update; apt-get install -y --no-install-recommends ca-certificates libssl3
    apt-get clean; rm -rf /var/lib/apt/lists/* /usr/share/man/* /usr/share/locale/* /etc/hostname",
);
/// The same for the other images.
const FULL: (&str, &str) = (
    "full",
    r"printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod 755 /usr/sbin/policy-rc.d
    apt-get update
    apt-get install -y --no-install-recommends mariadb-server postgresql gcc g++ libc6-dev make pkg-config libssl-dev
    apt-get clean
    rm -rf /var/lib/mysql/* /var/lib/postgresql/* /etc/mysql/mariadb.conf.d/*",
);

/// Gives Podman an image under the official one's name.
pub(super) fn build(podman: &Podman, image: Base, directory: &Path) -> Result<()> {
    let name = qualified(image.name());
    let stage = match image {
        Base::Debian => return import(podman, SLIM, &name, directory),
        Base::Rust => "rust",
        Base::Mariadb => "mariadb",
        Base::Postgres => "postgres",
    };
    import(podman, FULL, "localhost/full", directory)?;
    let mut build = builder(podman)?;
    build.args(["--target", stage, "--tag", &name]);
    build.arg(cargo::workspace().join("xtask/src/containers/stand_ins"));
    run_quietly(&mut build, &directory.join("stand-in.log"))
}

/// `podman build`, from local images.
pub(super) fn builder(podman: &Podman) -> Result<Command> {
    let mut build = podman.command("podman")?;
    build.args([
        "build",
        "--isolation=chroot",
        "--pull-never",
        "--format=docker",
        "--layers=false",
    ]);
    Ok(build)
}

/// The options of a build that mount the toolchain and the crates where the Rust stand-in expects them.
pub(super) fn rust_mounts(directory: &Path) -> Result<[String; 2]> {
    let toolchain = capture(cargo::in_workspace("rustc").args(["--print", "sysroot"]))?;
    let crates = directory.join("crates");
    capture(cargo::command().args(["vendor", "--locked", "--respect-source-config"]).arg(&crates))?;
    Ok([
        format!("--volume={}:/opt/rust:ro", toolchain.trim()),
        format!("--volume={}:/opt/crates:ro", crates.display()),
    ])
}

fn import(
    podman: &Podman,
    (root, setup): (&str, &str),
    name: &str,
    directory: &Path,
) -> Result<()> {
    let files = directory.join(root);
    debootstrap::install(podman.root, "bookworm", &[], setup, &files)?;
    let script = r#"podman image exists "$1" || tar --numeric-owner -C "$2" -c . |
        podman import --change ENV=PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin - "$1""#;
    let mut import = podman.command("bash")?;
    capture(import.args(["-o", "pipefail", "-c", script, "bash", name]).arg(files)).map(drop)
}
