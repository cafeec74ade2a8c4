//! The cached Debian root file system that each container starts from.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::shell::{Root, output_of};
use crate::{debootstrap, servers};

const PACKAGES: [&str; 7] =
    ["systemd", "systemd-sysv", "dbus", "sudo", "procps", "iproute2", "ca-certificates"];

/// The servers are only downloaded, so that their maintainer scripts run under systemd later.
const SETUP: &str = r"
apt-get clean
apt-get update
apt-get install -y --download-only --no-install-recommends mariadb-server postgresql etcd-server
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/unsafe-io
echo db1 >/etc/hostname
printf '127.0.0.1 localhost\n127.0.1.1 db1\n' >/etc/hosts
";

/// Builds the image unless it exists. It has this machine's Debian release, whose glibc the binary needs.
pub(super) fn get(root: Root, directory: &Path) -> Result<PathBuf> {
    let release = r#". /etc/os-release && [ "$ID" = debian ] && printf %s "$VERSION_CODENAME""#;
    let suite = output_of("sh", &["-c", release]).context("this test needs a Debian machine")?;
    servers::install_packages(&["iproute2", "util-linux", "mount"])?;
    let image = directory.join(format!("debian-{suite}"));
    debootstrap::install(root, &suite, &PACKAGES, SETUP, &image)?;
    Ok(image)
}
