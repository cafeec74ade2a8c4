//! `cargo xtask test-package`: tests the `.deb` and its units in a container that runs systemd.

mod container;
mod database;
mod image;
mod scenario;

use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use self::container::Container;
use self::database::{Database, MARIADB, POSTGRESQL};
use crate::shell::Root;
use crate::{dist, servers};

/// Options of `cargo xtask test-package`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Package this binary instead of building one in release mode.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Test only with this server.
    #[arg(long, value_parser = [MARIADB.name, POSTGRESQL.name])]
    server: Option<String>,
}

/// Runs the scenario with each server, in a fresh container.
///
/// # Errors
/// The package or the container cannot be built, or a check fails.
pub fn run(args: &Args) -> Result<()> {
    let root = Root::find();
    ensure!(root != Root::Missing, "this test starts a container, which needs root or sudo");
    root.authorize()?;
    let directory = std::path::absolute(servers::cache_dir()?.join("test-package"))?;
    fs::create_dir_all(&directory)?;
    let lock = File::create(directory.join("lock"))?;
    lock.try_lock().context("another `cargo xtask test-package` is running")?;
    let image = image::get(root, &directory)?;
    let package = dist::quick_deb(args.binary.as_deref(), &directory)?;

    let mut failed = Vec::new();
    let is_wanted = |one: &&Database| args.server.as_ref().is_none_or(|name| name == one.name);
    for database in [MARIADB, POSTGRESQL].iter().filter(is_wanted) {
        let files = directory.join(database.name);
        let mut container = Container::start(root, &image, &package, &files)?;
        let steps = scenario::run(&mut container, database);
        if steps.is_empty() {
            container.delete()?;
        } else {
            println!("the container's files are kept in {}", files.display());
        }
        failed.extend(steps);
    }
    ensure!(failed.is_empty(), "these steps failed: {}", failed.join("; "));
    Ok(())
}
