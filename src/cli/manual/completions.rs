//! `plimsoll completions`: shell completion scripts.

use std::io::Write;
use std::process::ExitCode;

use clap::CommandFactory;

use crate::cli::Cli;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The shell to print the script for.
    shell: Shell,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let shell = match args.shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Zsh => clap_complete::Shell::Zsh,
        Shell::Fish => clap_complete::Shell::Fish,
    };
    // clap_complete panics if a write fails, so it gets a buffer instead of a pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut visible(), "plimsoll", &mut script);
    std::io::stdout().write_all(&script)?;
    Ok(ExitCode::SUCCESS)
}

/// The command line without its hidden subcommands, which clap_complete would offer too.
fn visible() -> clap::Command {
    let all = Cli::command();
    let subcommands = all.get_subcommands().filter(|command| !command.is_hide_set()).cloned();
    clap::Command::new("plimsoll").version(env!("CARGO_PKG_VERSION")).subcommands(subcommands)
}
