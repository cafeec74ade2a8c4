//! `cargo xtask servers`: both server flavors on this machine, without containers.
//!
//! In: the machine's own package sources. Out: MariaDB and the tools as packages, MySQL as a private
//! root and what the tests' applications are made of in the servers cache (`$PLIMSOLL_SERVERS`, or `~/.cache/plimsoll/servers`). Does only what is
//! missing, says what it does, and never leaves a system-wide server running that it started.

pub mod apt;
pub mod browser;
pub mod examples;
pub mod drivers;
mod libraries;
mod mariadb;
pub mod mysql;
mod suite;
pub mod tools;
pub mod versions;

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::shell::Root;

/// The flavor of a cluster's servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Flavor {
    /// MariaDB
    Mariadb,
    /// MySQL
    Mysql,
}

impl Flavor {
    /// As `--server` takes it.
    pub fn name(self) -> &'static str {
        match self {
            Flavor::Mariadb => "mariadb",
            Flavor::Mysql => "mysql",
        }
    }
}

/// What the source of the demo or the example runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Source {
    /// MariaDB
    Mariadb,
    /// MySQL
    Mysql,
    /// PostgreSQL
    Postgresql,
}

impl Source {
    /// `None` for PostgreSQL.
    pub fn flavor(self) -> Option<Flavor> {
        match self {
            Source::Mariadb => Some(Flavor::Mariadb),
            Source::Mysql => Some(Flavor::Mysql),
            Source::Postgresql => None,
        }
    }

    /// As `--server` takes it.
    pub fn name(self) -> &'static str {
        self.flavor().map_or("postgresql", Flavor::name)
    }
}

/// The distribution, as far as it matters here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Distribution {
    Debian,
    Ubuntu,
}

/// What the build needs: a C compiler for zstd and ring, and the rest for librdkafka, whose configure script wants C++.
pub const BUILD_PACKAGES: [&str; 6] =
    ["gcc", "g++", "libc6-dev", "make", "pkg-config", "libssl-dev"];

/// The distribution's version: 15 on Debian 12.
const POSTGRESQL: &str = "postgresql";

/// Everything on every supported machine, whatever its flavor of distributions.
const PACKAGES: &[&str] = &[
    "mariadb-server",
    "mariadb-client",
    "mariadb-backup",
    POSTGRESQL,
    "pgbackrest",
    "pgbouncer",
    "sysbench",
    "percona-toolkit",
    // The store of several coordinators.
    "etcd-server",
    // Certificates for MariaDB in the tests; MySQL makes its own.
    "openssl",
    // The second reader of the log's format, in the tests.
    "python3",
    "libzstd1",
    // Python's client libraries, which the router is tried with.
    "python3-venv",
    "python3-dev",
    "libmariadb-dev",
    // The hosts of the fault matrix.
    "e2fsprogs",
    "iproute2",
    "nftables",
    "procps",
];

/// What is wanted of MySQL, whose root is large. MariaDB and the tools are always wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mysql {
    /// MySQL and the client libraries too.
    Wanted,
    /// MariaDB and the tools only.
    NotNow,
}

/// Installs what is missing.
///
/// # Errors
/// What could not be done, with the way out.
pub fn install(mysql: Mysql) -> Result<()> {
    let distribution = Distribution::of_this_machine()?;
    let mut wanted = [PACKAGES, &BUILD_PACKAGES].concat();
    if mysql == Mysql::NotNow {
        return install_packages(&wanted);
    }
    wanted.extend(distribution.tools_for_mysql());
    // Ubuntu has Chromium only as a snap.
    if distribution == Distribution::Debian && !browser::has_chromium() {
        wanted.extend(["chromium", "fonts-dejavu-core"]);
    }
    install_packages(&wanted)?;
    distribution.install_mysql()?;
    examples::install()?;
    browser::install_driver()?;
    tools::promtool()?;
    tools::patroni()?;
    libraries::install(&cache_dir()?)
}

/// Installs what the build needs, and returns the installation of the source's server and PostgreSQL, which can run beside the build.
///
/// # Errors
/// What could not be done, with the fix.
pub fn installer(source: Source) -> Result<impl FnOnce() -> Result<()> + Send> {
    let distribution = Distribution::of_this_machine()?;
    let (packages, present) = match source {
        Source::Postgresql => (&[][..], true),
        Source::Mariadb => (&["mariadb-server", "mariadb-client"][..], true),
        Source::Mysql => (distribution.tools_for_mysql(), mysql::place(&cache_dir()?).exists()),
    };
    let packages = [packages, &[POSTGRESQL]].concat();
    if !present || !apt::missing(&packages).is_empty() {
        Root::find().authorize()?;
    }
    install_packages(&BUILD_PACKAGES)?;
    Ok(move || {
        install_packages(&packages)?;
        if source == Source::Mysql { distribution.install_mysql() } else { Ok(()) }
    })
}

/// Installs what the tests need to compile. `servers_next`: [`install`] will run beside the build.
///
/// # Errors
/// What could not be done, with the fix.
pub fn install_for_test_build(servers_next: bool) -> Result<()> {
    if servers_next && !(apt::missing(PACKAGES).is_empty() && mysql::place(&cache_dir()?).exists())
    {
        Root::find().authorize()?;
    }
    if Distribution::of_this_machine().is_err() && !servers_next {
        // No apt here. If something is missing, the build names it.
        return Ok(());
    }
    install_packages(
        &[&BUILD_PACKAGES[..], &["python3", "python3-venv", "libzstd1", "xz-utils", "shellcheck"]]
            .concat(),
    )
}

/// Installs those of the distribution's packages that are missing.
///
/// # Errors
/// What could not be done, with the fix.
pub fn install_packages(wanted: &[&str]) -> Result<()> {
    let cache = cache_dir()?;
    std::fs::create_dir_all(&cache).with_context(|| format!("cannot make {}", cache.display()))?;
    apt::install(wanted, Root::find(), &cache)
}

/// A client program of the MySQL that [`install`] brought. The machine's own of that name, if any, is
/// MariaDB's.
///
/// # Errors
/// MySQL is not there.
pub fn mysql_client(name: &str) -> Result<Command> {
    mysql::client(&cache_dir()?, name)
}

/// Where servers that are not packages of this machine live, and templates of data folders.
///
/// # Errors
/// Neither `PLIMSOLL_SERVERS` nor `HOME` is set.
pub fn cache_dir() -> Result<PathBuf> {
    if let Some(dir) = std::env::var_os("PLIMSOLL_SERVERS") {
        return Ok(PathBuf::from(dir));
    }
    let home = std::env::var_os("HOME").context("HOME is not set; set PLIMSOLL_SERVERS=DIR")?;
    Ok(PathBuf::from(home).join(".cache/plimsoll/servers"))
}

impl Distribution {
    fn tools_for_mysql(self) -> &'static [&'static str] {
        match self {
            Distribution::Debian => &["debootstrap"],
            Distribution::Ubuntu => &[],
        }
    }

    fn install_mysql(self) -> Result<()> {
        match self {
            Distribution::Debian => mysql::from_debian_unstable(&cache_dir()?, Root::find()),
            Distribution::Ubuntu => mysql::from_own_packages(&cache_dir()?),
        }
    }

    fn of_this_machine() -> Result<Distribution> {
        let text =
            std::fs::read_to_string("/etc/os-release").context("cannot read /etc/os-release")?;
        match Distribution::from_os_release(&text) {
            Some(distribution) => Ok(distribution),
            None => bail!(
                "this is neither Debian 12 or later nor Ubuntu; install MariaDB (mariadbd, \
                 mariadb-install-db), PostgreSQL, sysbench, pkg-config and OpenSSL's headers by hand, or use docker-compose.yml"
            ),
        }
    }

    fn from_os_release(text: &str) -> Option<Distribution> {
        let value = |key: &str| {
            let found = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
            found.unwrap_or_default().trim_matches('"').to_owned()
        };
        let flavor = format!("{} {}", value("ID"), value("ID_LIKE"));
        let is = |name: &str| flavor.split_whitespace().any(|word| word == name);
        if is("ubuntu") {
            return Some(Distribution::Ubuntu);
        }
        // Testing and unstable carry no VERSION_ID, and are newer than any number.
        let old = value("VERSION_ID").parse::<u32>().is_ok_and(|version| version < 12);
        (is("debian") && !(value("ID") == "debian" && old)).then_some(Distribution::Debian)
    }
}

#[cfg(test)]
mod tests {
    use super::Distribution;

    #[test]
    fn distributions_are_told_apart() {
        for (text, expected) in [
            ("ID=debian\nVERSION_ID=\"12\"\n", Some(Distribution::Debian)),
            ("ID=debian\nVERSION_CODENAME=forky\n", Some(Distribution::Debian)),
            ("ID=debian\nVERSION_ID=\"11\"\n", None),
            ("ID=ubuntu\nID_LIKE=debian\nVERSION_ID=\"24.04\"\n", Some(Distribution::Ubuntu)),
            ("ID=linuxmint\nID_LIKE=\"ubuntu debian\"\n", Some(Distribution::Ubuntu)),
            ("ID=fedora\n", None),
        ] {
            assert_eq!(Distribution::from_os_release(text), expected, "{text}");
        }
    }
}
