//! Builds Debian root file systems for containers.

use std::path::Path;

use anyhow::{Context, Result};

use crate::servers::{self, apt};
use crate::shell::{Root, run_quietly};

const BUILD: &str = r#"
suite=$1 include=$2 setup=$3 image=$4 mirror=$5
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
rm -rf --one-file-system "$image.building"
debootstrap --variant=minbase ${include:+"--include=$include"} "$suite" "$image.building" "$mirror"
chroot "$image.building" sh -ec "$setup"
: >"$image.building/etc/resolv.conf"
mv "$image.building" "$image"
"#;

/// Unless `image` exists, installs a minimal Debian with `packages` there, and runs the script `setup` in it.
pub fn install(
    root: Root,
    suite: &str,
    packages: &[&str],
    setup: &str,
    image: &Path,
) -> Result<()> {
    if image.exists() {
        return Ok(());
    }
    servers::install_packages(&["debootstrap", "util-linux", "mount"])?;
    println!("image: installing Debian {suite} into {}", image.display());
    let directory = image.parent().context("a path without a directory")?;
    let mirror = apt::debian_mirror(root, directory)?;
    // In namespaces of its own, an interrupted installation leaves no mount or process behind.
    let mut build = root.command("unshare", &["--pid", "--kill-child", "--mount-proc"])?;
    build
        .args(["sh", "-ec", BUILD, "sh", suite, &packages.join(","), setup])
        .arg(image)
        .arg(mirror);
    run_quietly(&mut build, &directory.join("debootstrap.log"))
}
