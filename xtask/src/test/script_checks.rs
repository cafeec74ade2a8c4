//! Type checks of the Python and JavaScript in `clients/`, in `examples/` and of the dashboard, and lints of all JavaScript.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::cargo;
use crate::servers::browser;
use crate::servers::examples::{self, Installed};
use crate::shell::in_parallel;

/// Runs mypy, eslint and tsc.
pub fn run() -> Result<()> {
    let Installed { python_bin, node_modules } = examples::install()?;
    let check = |program: PathBuf, arguments: &[&str]| {
        let mut command = cargo::in_workspace(&program);
        command.args(arguments).env("NODE_PATH", &node_modules);
        command.env("MYPY_CACHE_DIR", python_bin.with_file_name("mypy-cache"));
        let status = command.status();
        let status = status.with_context(|| format!("cannot start {}", program.display()))?;
        ensure!(status.success(), "{} found problems", program.display());
        Ok(())
    };
    let python = [
        "--strict",
        "--config-file=clients/python/pyproject.toml",
        "clients/python/plimsoll",
        "examples/python/orders.py",
        "examples/python/reports.py",
        "examples/python/shop.py",
        "examples/services.py",
    ];
    let lint =
        ["--config=.config/eslint.config.js", ".config", "clients", "crates", "examples", "tests"];
    in_parallel(
        || check(python_bin.join("mypy"), &python),
        || {
            check(node_modules.join(".bin/eslint"), &lint)?;
            let tsc = || node_modules.join(".bin/tsc");
            check(tsc(), &["--project", ".config/tsconfig.dashboard.json"])?;
            let project = write_tsconfig(&node_modules, &browser::install_driver()?)?;
            check(tsc(), &["--project", &project.to_string_lossy()])
        },
    )
}

/// tsc ignores `NODE_PATH`. This extends the example's configuration with the packages in the cache, and
/// with the dashboard's test.
fn write_tsconfig(node_modules: &Path, browser_modules: &Path) -> Result<PathBuf> {
    let modules = ["./node_modules/@types/*", "./node_modules/*"].map(PathBuf::from);
    let modules = [&modules[..], &[browser_modules.join("*")]].concat();
    let config = serde_json::json!({
        "extends": cargo::workspace().join("examples/node/tsconfig.json"),
        "compilerOptions": { "paths": { "*": modules } },
        "files": [cargo::workspace().join("tests/servers/dashboard/browser.js")],
    });
    let path = node_modules.with_file_name("tsconfig.json");
    std::fs::write(&path, config.to_string())
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}
