//! The Debian package. Its maintainer scripts are in `ops/debian`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::capture;
use super::files::{copy, make_parent, write};

const NEEDRESTART: &str = "etc/needrestart/conf.d/plimsoll.conf";

const COPYRIGHT: &str = "\
Copyright (c) 2026 The Plimsoll contributors

Plimsoll is licensed under the MIT license or the Apache License 2.0, at your
option: see LICENSE-MIT and /usr/share/common-licenses/Apache-2.0.
THIRD-PARTY-LICENSES covers the libraries that are linked into the binary.
";

const DESCRIPTION: &str = "\
quorum commits and automatic failover for MySQL and MariaDB
 An agent connects to an unmodified server as a semi-synchronous replica and
 acknowledges each transaction once a quorum has it on disk. The package has
 the agent, the coordinator, the router and the command line tools.";

/// Moves the staged `prefix` to `/usr` of a package, and returns the package's path.
pub(super) fn build(
    prefix: &Path,
    staging: &Path,
    version: &str,
    gzip_level: u8,
    out: &Path,
) -> Result<PathBuf> {
    let root = staging.join("debian/plimsoll");
    let usr = root.join("usr");
    make_parent(&usr)?;
    fs::rename(prefix, &usr)?;
    // Debian's zsh does not search /usr/share/zsh/site-functions.
    fs::rename(usr.join("share/zsh/site-functions"), usr.join("share/zsh/vendor-completions"))?;
    for unit in fs::read_dir(usr.join("lib/systemd/system"))? {
        let unit = unit?.path();
        write(&unit, &fs::read_to_string(&unit)?.replace("/usr/local/bin/", "/usr/bin/"))?;
    }
    write(&usr.join("share/doc/plimsoll/copyright"), COPYRIGHT)?;
    copy("ops/debian/needrestart.conf", &root.join(NEEDRESTART))?;
    write(&root.join("DEBIAN/conffiles"), &format!("/{NEEDRESTART}\n"))?;
    copy("ops/debian/postinst", &root.join("DEBIAN/postinst"))?;
    copy("ops/debian/postrm", &root.join("DEBIAN/postrm"))?;

    // In Debian's order, `1.0~rc1` comes before `1.0`, as `1.0-rc1` does in Cargo's.
    let version = version.replace('-', "~");
    let architecture = capture(Command::new("dpkg").arg("--print-architecture"))?;
    let architecture = architecture.trim();
    let libraries = libraries(staging, &usr.join("bin/plimsoll"))?;
    let size = capture(Command::new("du").args(["-sk", "--apparent-size"]).arg(&usr))?;
    let size = size.split_whitespace().next().context("du printed no size")?;
    let control = format!(
        "Package: plimsoll\nVersion: {version}\nArchitecture: {architecture}\n\
         Maintainer: The Plimsoll contributors\nInstalled-Size: {size}\n\
         Depends: {libraries}, passwd, procps\nRecommends: etcd-server\nSection: database\nPriority: optional\n\
         Description: {DESCRIPTION}\n"
    );
    write(&root.join("DEBIAN/control"), &control)?;

    // The modes must not depend on the builder's umask.
    capture(Command::new("chmod").args(["-R", "u=rwX,go=rX,a-s"]).arg(&root))?;
    let file = out.join(format!("plimsoll_{version}_{architecture}.deb"));
    let mut pack = Command::new("dpkg-deb");
    pack.args(["--root-owner-group", "-Zgzip", &format!("-z{gzip_level}"), "--build"]);
    capture(pack.arg(&root).arg(&file))?;
    Ok(file)
}

/// The packages of the shared libraries that the binary needs, with their minimum versions.
fn libraries(staging: &Path, binary: &Path) -> Result<String> {
    // dpkg-shlibdeps runs only in a source package.
    write(&staging.join("debian/control"), "Source: plimsoll\n")?;
    let said = capture(Command::new("dpkg-shlibdeps").arg("-O").arg(binary).current_dir(staging))?;
    let depends = said.lines().find_map(|line| line.strip_prefix("shlibs:Depends="));
    Ok(depends.context("dpkg-shlibdeps named no libraries")?.to_owned())
}
