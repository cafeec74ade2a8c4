//! What applications are made of, for both flavors: Python's and Node's libraries, each set in a folder of
//! its own in the servers cache. The tests are applications, too.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::shell::{output_of, run_quietly};

/// Three drivers, a binlog reader, a fuzzer for the router's HTTP API, and the readers of `tail --to`.
const PYTHON: [&str; 8] = [
    "PyMySQL==1.*",
    "mysql-connector-python==9.*",
    "mysqlclient==2.*",
    "cryptography",
    "mysql-replication==1.0.*",
    "schemathesis==4.*",
    "kafka-python==3.*",
    "standardwebhooks==1.*",
];
/// The mapper that ships tests for servers, and what it needs for them.
const ORM: [&str; 4] = ["SQLAlchemy==2.0.*", "PyMySQL==1.*", "cryptography", "pytest==9.*"];
/// For tests/servers/applications.
const APPLICATIONS: [&str; 13] = [
    DJANGO,
    "Flask==3.*",
    "PyMySQL==1.*",
    "SQLAlchemy[asyncio]==2.*",
    "asyncmy==0.*",
    "asyncpg==0.*",
    "celery==5.*",
    "cryptography",
    "fastapi==0.*",
    "mysqlclient==2.*",
    "psycopg[binary,pool]==3.*",
    "uvicorn==0.*",
    "waitress==3.*",
];
const DJANGO: &str = "Django==5.2.*";
/// The application that tests/servers/external moves to PostgreSQL.
const WAGTAIL: [&str; 4] = [DJANGO, "mysqlclient==2.*", "psycopg[binary]==3.*", "wagtail==8.*"];
/// Object storage that speaks S3, for the archive's tests: the one checks signatures, the other keeps to
/// conditions.
const STORAGE: [&str; 2] = ["nanio==0.1.7", "localbucket==1.2.1"];

/// The oldest Node.js that the npm packages run on.
const NODE_MAJOR: u32 = 26;

/// What `npm ci` reads.
const NODE: [(&str, &str); 2] = [
    ("package.json", include_str!("node/package.json")),
    ("package-lock.json", include_str!("node/package-lock.json")),
];

/// Written last, so that half a folder is made anew.
const MARK: &str = "plimsoll-has-all";

/// Makes the folders in `cache`, unless they are there.
///
/// # Errors
/// What could not be done.
pub fn install(cache: &Path) -> Result<()> {
    for (name, libraries) in [
        ("python", &PYTHON[..]),
        ("orm", &ORM[..]),
        ("storage", &STORAGE[..]),
        ("wagtail", &WAGTAIL[..]),
    ] {
        once(cache, name, &libraries.join("\n"), |place, log| python(place, log, libraries))?;
    }
    once(cache, "applications", &APPLICATIONS.join("\n"), applications)?;
    once(cache, "node", &NODE.map(|(_, text)| text).concat(), |place, log| node(place, log, &NODE))
}

/// Also unpacks Django's own tests, which only its source distribution has.
fn applications(place: &Path, log: &Path) -> Result<()> {
    python(place, log, &APPLICATIONS)?;
    let script = format!(
        "mkdir django-source && cd django-source && ../bin/pip download --no-deps --no-binary Django '{DJANGO}' \
         && tar -xf *.tar.gz --strip-components=1 --wildcards '*/tests/*'"
    );
    run_quietly(Command::new("sh").args(["-c", &script]).current_dir(place), log)
        .context("cannot fetch Django's tests")
}

/// Has `make` fill a folder, if it does not hold what is `wanted`.
pub(super) fn once(
    cache: &Path,
    name: &str,
    wanted: &str,
    make: impl FnOnce(&Path, &Path) -> Result<()>,
) -> Result<()> {
    let place = cache.join(name);
    let mark = place.join(MARK);
    if std::fs::read_to_string(&mark).is_ok_and(|text| text == wanted) {
        println!("{name}: in place ({})", place.display());
        return Ok(());
    }
    println!("{name}: installing into {}", place.display());
    std::fs::create_dir_all(cache).with_context(|| format!("create {}", cache.display()))?;
    make(&place, &cache.join(format!("{name}.log")))?;
    std::fs::write(&mark, wanted).with_context(|| format!("write {}", mark.display()))
}

pub(super) fn python(place: &Path, log: &Path, libraries: &[&str]) -> Result<()> {
    python_from("python3", place, log, libraries)
}

pub(super) fn python_from(
    interpreter: &str,
    place: &Path,
    log: &Path,
    libraries: &[&str],
) -> Result<()> {
    let mut make = Command::new(interpreter);
    make.args(["-m", "venv", "--clear"]).arg(place);
    run_quietly(&mut make, log).context("cannot make an environment for Python")?;
    let mut fetch = Command::new(place.join("bin/pip"));
    fetch.args(["install", "--quiet"]).args(libraries);
    run_quietly(&mut fetch, log).context("cannot fetch Python's libraries")
}

pub(super) fn node(place: &Path, log: &Path, files: &[(&str, &str)]) -> Result<()> {
    let major = output_of("node", &["--print", "parseInt(process.versions.node)"]);
    ensure!(
        major.and_then(|text| text.trim().parse().ok()) >= Some(NODE_MAJOR)
            && output_of("npm", &["--version"]).is_some(),
        "put Node.js {NODE_MAJOR} or later and its npm on PATH: https://nodejs.org/en/download"
    );
    std::fs::create_dir_all(place)?;
    for (name, text) in files {
        std::fs::write(place.join(name), text)?;
    }
    let mut fetch = Command::new("npm");
    fetch.args(["ci", "--include=dev", "--ignore-scripts", "--no-audit", "--no-fund"]);
    run_quietly(fetch.current_dir(place), log).context("cannot fetch Node's libraries")
}
