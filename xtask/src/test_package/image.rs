//! The cached Debian root file system that each container starts from.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::servers::{self, apt};
use crate::shell::{Root, output_of, run_quietly};

/// The servers are only downloaded, so that their maintainer scripts run under systemd later.
const BUILD: &str = r#"
suite=$1 image=$2 mirror=$3
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
rm -rf --one-file-system "$image.building"
debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,sudo,procps,iproute2,ca-certificates \
    "$suite" "$image.building" "$mirror"
chroot "$image.building" sh -ec 'apt-get clean; apt-get update
    apt-get install -y --download-only --no-install-recommends mariadb-server postgresql etcd-server'
echo force-unsafe-io >"$image.building/etc/dpkg/dpkg.cfg.d/unsafe-io"
echo db1 >"$image.building/etc/hostname"
printf '127.0.0.1 localhost\n127.0.1.1 db1\n' >"$image.building/etc/hosts"
: >"$image.building/etc/resolv.conf"
mv "$image.building" "$image"
"#;

/// Builds the image unless it exists. It has this machine's Debian release, whose glibc the binary needs.
pub(super) fn get(root: Root, directory: &Path) -> Result<PathBuf> {
    let release = r#". /etc/os-release && [ "$ID" = debian ] && printf %s "$VERSION_CODENAME""#;
    let suite = output_of("sh", &["-c", release]).context("this test needs a Debian machine")?;
    servers::install_packages(&["debootstrap", "iproute2", "util-linux", "mount"])?;
    let image = directory.join(format!("debian-{suite}"));
    if !image.exists() {
        println!("image: installing Debian {suite} into {}", image.display());
        let mirror = apt::debian_mirror(root, directory)?;
        // In its own mount namespace, an interrupted debootstrap leaves nothing mounted.
        let mut build = root.command("unshare", &["--mount", "sh", "-ec", BUILD, "sh", &suite])?;
        run_quietly(build.arg(&image).arg(mirror), &directory.join("debootstrap.log"))?;
    }
    Ok(image)
}
