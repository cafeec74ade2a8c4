//! Installs tools into the servers cache, mostly from conda-forge, PyPI or crates.io.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::libraries::{once, python, python_from};
use super::{apt, cache_dir};
use crate::cargo;
use crate::shell::{Root, output_of, run_quietly};

/// Programs that install from conda-forge, the fastest first.
const CONDA_CLIENTS: [&str; 3] = ["micromamba", "mamba", "conda"];
/// The version that is installed, and the oldest that is used if the machine has one.
const NEXTEST: (u32, u32, u32) = (0, 9, 132);
const CARGO_DENY: &str = "0.19.0";
/// With SQLite, so that its topics survive a restart.
const TANSU: [&str; 4] = ["tansu", "--version", "0.6.0", "--features=libsql"];
const ACTIONLINT: &str = "actionlint=1.7.12";
const RUFF: &str = "ruff==0.14.*";
/// It imports `pkg_resources`, which later versions of setuptools lack.
const PG_CHAMELEON: [&str; 2] = ["pg_chameleon==2.0.21", "setuptools<80"];
/// The distribution's Python, which every user can run.
const SYSTEM_PYTHON: &str = "/usr/bin/python3";
const PATRONI: [&str; 2] = ["patroni[etcd3]==4.1.5", "psycopg[binary]==3.*"];

/// The test runner cargo-nextest: the machine's own, or else one that this installs.
///
/// # Errors
/// The installation failed.
pub fn nextest() -> Result<PathBuf> {
    let found = output_of("cargo-nextest", &["--version"]).and_then(|said| {
        let mut numbers = said.split_whitespace().nth(1)?.split('.').map(|n| n.parse::<u32>().ok());
        Some((numbers.next()??, numbers.next()??, numbers.next()??))
    });
    if found.is_some_and(|version| version >= NEXTEST) {
        return Ok(PathBuf::from("cargo-nextest"));
    }
    cargo_plugin("nextest", &format!("{}.{}.{}", NEXTEST.0, NEXTEST.1, NEXTEST.2))
}

/// The dependency checker cargo-deny, in the version that `.config/deny.toml` is written for.
///
/// # Errors
/// The installation failed.
pub fn cargo_deny() -> Result<PathBuf> {
    cargo_plugin("deny", CARGO_DENY)
}

/// Installs `cargo-NAME` from conda-forge, or else builds it from crates.io.
fn cargo_plugin(name: &str, version: &str) -> Result<PathBuf> {
    let (cache, package) = (cache_dir()?, format!("cargo-{name}"));
    std::fs::create_dir_all(&cache).with_context(|| format!("cannot make {}", cache.display()))?;
    once(&cache, name, version, |place, log| {
        if let Some(client) = conda_client() {
            return conda(client, &format!("{package}={version}"), place, log);
        }
        build(&[&package, "--version", version], place, log)
    })?;
    Ok(cache.join(name).join("bin").join(package))
}

/// Builds a program from crates.io in the least time. The first argument is its package.
fn build(arguments: &[&str], place: &Path, log: &Path) -> Result<()> {
    let mut install = cargo::command();
    // Outside the workspace, whose compiler flags are not meant for it.
    install.current_dir(cache_dir()?).args(["install", "--locked", "--debug"]);
    install.args(arguments).arg("--root").arg(place);
    run_quietly(install.env("CARGO_PROFILE_DEV_DEBUG", "false"), log)
        .with_context(|| format!("cannot build {}", arguments[0]))
}

/// Builds Tansu, the Kafka broker of the long tests. It has 400 crates.
///
/// # Errors
/// The build failed.
pub fn tansu() -> Result<()> {
    once(&cache_dir()?, "tansu", &TANSU.join(" "), |place, log| build(&TANSU, place, log))
}

/// The workflow linter actionlint. `None` if the machine has neither it nor a client for conda-forge.
///
/// # Errors
/// The installation failed.
pub fn actionlint() -> Result<Option<PathBuf>> {
    if output_of("actionlint", &["--version"]).is_some() {
        return Ok(Some(PathBuf::from("actionlint")));
    }
    let Some(client) = conda_client() else { return Ok(None) };
    let cache = cache_dir()?;
    once(&cache, "actionlint", ACTIONLINT, |place, log| conda(client, ACTIONLINT, place, log))?;
    Ok(Some(cache.join("actionlint/bin/actionlint")))
}

/// Installs Docker Compose for the tests of docker-compose.yml, unless Docker has its plugin.
/// Returns `false` if this machine has no means to install it.
///
/// # Errors
/// The installation failed.
pub fn compose() -> Result<bool> {
    const PACKAGE: &str = "docker-compose>=2.23.1";
    if output_of("docker", &["compose", "version"]).is_some() {
        return Ok(true);
    }
    let Some(client) = conda_client() else { return Ok(false) };
    once(&cache_dir()?, "compose", PACKAGE, |place, log| conda(client, PACKAGE, place, log))?;
    Ok(true)
}

/// The words that start Docker Compose, which this installs if it is missing.
///
/// # Errors
/// It cannot be installed.
pub fn compose_command() -> Result<Vec<String>> {
    ensure!(
        compose()?,
        "install Docker's Compose plugin, or put micromamba, mamba or conda on PATH"
    );
    let installed = std::path::absolute(cache_dir()?.join("compose/bin/docker-compose"))?;
    Ok(match installed.exists() {
        true => vec![installed.display().to_string()],
        false => vec!["docker".into(), "compose".into()],
    })
}

/// Unpacks the distribution's promtool, which tests the alert rules. Installing the package would add a service.
pub(super) fn promtool() -> Result<()> {
    let cache = cache_dir()?;
    once(&cache, "promtool", "promtool", |place, log| {
        let unpack = || {
            // Older distributions have it in the server's package.
            let package = if apt::is_known("promtool") { "promtool" } else { "prometheus" };
            let script = format!(
                "rm -f ./*.deb && apt-get download {package} && \
                 dpkg-deb --fsys-tarfile ./*.deb | tar -x ./usr/bin/promtool && rm ./*.deb"
            );
            run_quietly(Command::new("sh").args(["-c", &script]).current_dir(place), log)
        };
        std::fs::create_dir_all(place)?;
        // The package lists may be missing or out of date.
        let done = unpack().or_else(|_| apt::update(Root::find(), &cache).and_then(|()| unpack()));
        done.context("cannot install promtool")
    })
}

/// The Python linter ruff, in a virtual environment of its own.
///
/// # Errors
/// The installation failed.
pub fn ruff() -> Result<PathBuf> {
    let cache = cache_dir()?;
    once(&cache, "ruff", RUFF, |place, log| python(place, log, &[RUFF]))?;
    Ok(cache.join("ruff/bin/ruff"))
}

/// The virtual environment of pg_chameleon, a peer in `bench postgres`.
///
/// # Errors
/// The installation failed.
pub fn pg_chameleon() -> Result<PathBuf> {
    let cache = cache_dir()?;
    once(&cache, "pg-chameleon", &PG_CHAMELEON.join("\n"), |place, log| {
        python_from(SYSTEM_PYTHON, place, log, &PG_CHAMELEON)
    })?;
    Ok(cache.join("pg-chameleon"))
}

/// The program of Patroni, for the test of a move from it, and as a peer in `bench postgres-source`.
///
/// # Errors
/// The installation failed.
pub fn patroni() -> Result<PathBuf> {
    let cache = cache_dir()?;
    let wanted = format!("{SYSTEM_PYTHON}\n{}", PATRONI.join("\n"));
    once(&cache, "patroni", &wanted, |place, log| {
        python_from(SYSTEM_PYTHON, place, log, &PATRONI)
    })?;
    Ok(cache.join("patroni/bin/patroni"))
}

/// The machine's client for conda-forge, if it has one.
pub(super) fn conda_client() -> Option<&'static str> {
    CONDA_CLIENTS.into_iter().find(|client| output_of(client, &["--version"]).is_some())
}

pub(super) fn conda(client: &str, package: &str, place: &Path, log: &Path) -> Result<()> {
    if place.join("conda-meta").exists() {
        std::fs::remove_dir_all(place).context("remove an unfinished installation")?;
    }
    let mut create = Command::new(client);
    create.args(["create", "--yes", "--override-channels", "--channel", "conda-forge"]);
    create.arg("--prefix").arg(place).arg(package);
    run_quietly(&mut create, log).with_context(|| format!("cannot install {package}"))
}
