//! `cargo xtask test-compose`: builds the Dockerfile, and runs docker-compose.yml in containers.

mod project;
mod scenario;

use std::path::PathBuf;

use anyhow::{Result, ensure};

use self::project::Project;
use crate::containers::{Base, Engine, dockerfile};
use crate::servers;
use crate::stages::Stages;

/// Options of `cargo xtask test-compose`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Put this binary into the image, and skip the Dockerfile's first stage, which compiles one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

/// Runs the scenario, and prints how long each stage took.
///
/// # Errors
/// An image cannot be built, or a check fails.
pub fn run(args: &Args) -> Result<()> {
    let mut stages = Stages::default();
    let done = run_stages(args, &mut stages);
    print!("{stages}");
    done
}

fn run_stages(args: &Args, stages: &mut Stages) -> Result<()> {
    let mut images = vec![Base::Debian, Base::Mariadb, Base::Postgres];
    match &args.binary {
        Some(binary) => ensure!(binary.is_file(), "{} is not a file", binary.display()),
        None => images.push(Base::Rust),
    }
    let (compose, engine) = stages.run("install", || {
        servers::install_packages(&["mariadb-client", "postgresql-client"])?;
        Ok((servers::tools::compose_command()?, Engine::start(&images)?))
    })?;
    stages
        .run("build the image", || dockerfile::build(&engine, args.binary.as_deref(), "local"))?;
    let project = Project::new(&engine, compose)?;
    scenario::run(&project, stages).inspect_err(|_| project.print_logs())
}
