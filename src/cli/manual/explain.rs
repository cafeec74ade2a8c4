//! `plimsoll explain`: what a code means, and what to do.

use std::io::Write;
use std::process::ExitCode;

use crate::explain::{Code, list};

/// Explain an error code: its cause, risk and resolution.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// A code such as PLM401, plm401 or 401. Without it, all codes are listed.
    #[arg(value_name = "CODE")]
    code: Option<Code>,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let text = match args.code {
        None => list(),
        // A code is only parsed if it has a page.
        Some(code) => code.page().unwrap_or_default().to_owned(),
    };
    std::io::stdout().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}
