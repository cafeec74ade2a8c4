//! `cargo xtask demo`: a story of about a minute on real servers, with real figures and checks.
//!
//! In: a server flavor. Out: text on the screen, and failure if a single check does not hold.

mod header;
mod load;
mod postgres;
mod postgres_source;
mod screen;
mod story;

use anyhow::{Context, Result, bail};

use xtask::servers::Source;

/// Options of `cargo xtask demo`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The source's server.
    #[arg(long, value_enum, default_value = "mariadb")]
    server: Source,
}

/// Runs the demo. The launcher has installed the servers.
///
/// # Errors
/// Something could not be done, or a check did not hold.
pub fn run(args: &Args) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let mut screen = screen::Screen::new();
    let runtime = runtime.context("start the runtime")?;
    match args.server.flavor() {
        Some(flavor) => runtime.block_on(story::tell(&mut screen, flavor))?,
        None => runtime.block_on(postgres_source::tell(&mut screen))?,
    }
    match screen.failures() {
        0 => Ok(()),
        failures => bail!("{failures} of the checks above failed"),
    }
}
