//! `plimsoll`: parses the arguments, runs a subcommand or a role, and returns its exit code.

use std::io::Write;
use std::process::ExitCode;

use plimsoll::cli::{Cli, run};

fn main() -> ExitCode {
    match run(Cli::of_this_process()) {
        Ok(code) => code,
        Err(failure) => {
            let code = failure.code;
            // Not `eprintln!`, which panics on a closed pipe.
            let _ = writeln!(
                std::io::stderr(),
                "plimsoll: {code}: {failure}\nRun `plimsoll explain {code}` for the cause and the resolution."
            );
            ExitCode::FAILURE
        }
    }
}
