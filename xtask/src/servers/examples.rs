//! Installs the libraries and checkers of `examples/` into the servers cache.

use std::path::PathBuf;

use anyhow::{Context, Result};

use super::cache_dir;
use super::libraries::{node, once, python};
use crate::cargo;

/// The type checker and what it reads, the wheel builder, and the ASGI server for the tests.
const PYTHON_TOOLS: [&str; 6] = [
    "SQLAlchemy==2.*",
    "asgiref==3.*",
    "flit_core==3.*",
    "mypy==1.18.*",
    "types-PyMySQL==1.1.*",
    "uvicorn==0.*",
];

/// Where they are installed.
#[derive(Debug)]
pub struct Installed {
    /// The `bin` directory of a virtual environment.
    pub python_bin: PathBuf,
    /// For `NODE_PATH`.
    pub node_modules: PathBuf,
}

/// Installs what is missing.
///
/// # Errors
/// The installation failed.
pub fn install() -> Result<Installed> {
    let cache = cache_dir()?;
    let read = |name: &str| {
        let path = cargo::workspace().join("examples").join(name);
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    };
    let requirements = read("python/requirements.txt")?;
    let libraries: Vec<&str> =
        requirements.lines().filter(|line| !line.starts_with('#')).chain(PYTHON_TOOLS).collect();
    once(&cache, "examples-python", &libraries.join("\n"), |place, log| {
        python(place, log, &libraries)
    })?;

    let (package, lock) = (read("node/package.json")?, read("node/package-lock.json")?);
    once(&cache, "examples-node", &format!("{package}{lock}"), |place, log| {
        node(place, log, &[("package.json", &package), ("package-lock.json", &lock)])
    })?;
    Ok(Installed {
        python_bin: cache.join("examples-python/bin"),
        node_modules: cache.join("examples-node/node_modules"),
    })
}
