//! `plimsoll man`: writes the manual pages, for packaging.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::CommandFactory;

use crate::cli::Cli;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Directory for the pages. Created if it does not exist.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

/// Writes `plimsoll.1` and one page per subcommand, such as `plimsoll-log-dump.1`.
pub fn run(Args { out }: Args) -> anyhow::Result<ExitCode> {
    std::fs::create_dir_all(&out)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), &out))
        .with_context(|| format!("cannot write the manual pages to {}", out.display()))?;
    Ok(ExitCode::SUCCESS)
}
