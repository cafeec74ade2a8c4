//! The crates' packages and the Docker build context. The `.deb`, the tarball and Compose need a
//! database server, so their tests are `servers::operations::packages` and `servers::compose`.

mod crates;
mod docker;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// The workspace's directory.
pub const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Runs a program, and returns its standard output.
pub fn capture(command: &mut Command) -> Result<String> {
    let done = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let errors = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{command:?} ended with {}: {errors}", done.status);
    Ok(String::from_utf8(done.stdout)?)
}

/// Cargo, in the workspace.
pub fn cargo() -> Command {
    let mut command = Command::new(env!("CARGO"));
    command.current_dir(ROOT);
    command
}

/// All files and symbolic links below a directory.
pub fn files_in(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in directory.read_dir().with_context(|| directory.display().to_string())? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            files.extend(files_in(&entry.path())?);
        } else {
            files.push(entry.path());
        }
    }
    Ok(files)
}

/// The Rust files below `src`, each without its inline test module; test files are left out.
pub fn product_code(src: &Path) -> Result<Vec<(PathBuf, String)>> {
    let mut code = Vec::new();
    for file in files_in(src)? {
        let is_test = file.strip_prefix(src)?.with_extension("").iter().any(|part| part == "tests");
        if !is_test && file.extension().is_some_and(|extension| extension == "rs") {
            let mut text = std::fs::read_to_string(&file)?;
            text.truncate(text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len()));
            code.push((file, text));
        }
    }
    Ok(code)
}

/// The files that `include_str!` and `include_bytes!` read in the product code below `src`.
fn included_files(src: &Path) -> Result<Vec<PathBuf>> {
    let mut included = Vec::new();
    for (file, text) in product_code(src)? {
        for call in
            ["include_str!(", "include_bytes!("].iter().flat_map(|at| text.split(at).skip(1))
        {
            let literal = call.split('"').nth(1).context("an include without a path")?;
            let path = file.with_file_name(literal);
            if call.trim_start().starts_with("concat!") {
                // The literal is the start of several files' paths.
                included.extend(files_in(path.parent().context("no directory")?)?);
            } else {
                included.push(path);
            }
        }
    }
    Ok(included)
}
