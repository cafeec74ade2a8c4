//! MariaDB of another Debian suite, unpacked without root and without running any package script.
//!
//! `root/` holds the packages with all their libraries. `bin/` holds scripts that run the programs through
//! that root's dynamic loader, so the folder works like an unpacked binary distribution.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::suite::{self, Packages};
use crate::shell::run_quietly;

const PACKAGES: [&str; 2] = ["mariadb-server-core", "mariadb-client-core"];
/// Has the plugins. Its dependencies, Perl and Galera among them, are not needed.
const PLUGINS: &str = "mariadb-server";

/// Starts each script. Debian 12 keeps the loader in `lib`, later suites in `usr/lib`.
const PREAMBLE: &str = r#"#!/bin/sh
base=$(dirname "$(dirname "$(readlink -f "$0")")")
root=$base/root
lib=lib/$(uname -m)-linux-gnu
for loader in "$root/$lib"/ld-linux* "$root/usr/$lib"/ld-linux*; do [ -e "$loader" ] && break; done
for share in "$base/share/mariadb" "$base/share/mysql"; do [ -d "$share/english" ] && break; done
run() { exec "$loader" --library-path "$root/usr/$lib:$root/$lib" "$@"; }
"#;

/// Name and last line of each script. `--defaults-file` must stay the first argument.
const SCRIPTS: [(&str, &str); 3] = [
    (
        "mariadbd",
        r#"run "$root/usr/sbin/mariadbd" "$@" --lc-messages-dir="$share" --character-sets-dir="$share/charsets" --plugin-dir="$root/usr/lib/mysql/plugin""#,
    ),
    ("my_print_defaults", r#"run "$root/usr/bin/my_print_defaults" "$@""#),
    (
        "mariadb-install-db",
        r#"exec "$root/usr/bin/mariadb-install-db" "$@" --basedir="$base" --force"#,
    ),
];

/// Fills `place` from `suite` at `mirror`.
pub fn unpack(mirror: &str, suite: &str, place: &Path, log: &Path) -> Result<()> {
    let place = std::path::absolute(place)?;
    let packages =
        Packages { suite, with_dependencies: &PACKAGES, without_dependencies: &[PLUGINS] };
    suite::unpack(mirror, &packages, &place, log)?;
    let bin = place.join("bin");
    symlink("root/usr/share", place.join("share"))?;
    symlink("bin", place.join("sbin"))?;
    fs::create_dir(&bin)?;
    for (name, line) in SCRIPTS {
        fs::write(bin.join(name), format!("{PREAMBLE}{line}\n"))?;
        fs::set_permissions(bin.join(name), fs::Permissions::from_mode(0o755))?;
    }
    run_quietly(Command::new(bin.join("mariadbd")).args(["--no-defaults", "--version"]), log)
}
