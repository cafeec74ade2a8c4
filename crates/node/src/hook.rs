//! Runs an operator's hook command.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

use crate::explain::Code;

/// A command that takes longer is killed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `command` with `sh -c` and `environment`, and returns whether it exited with 0. The command inherits this
/// process's stdout and stderr. A failure is logged.
pub async fn run(
    name: &'static str,
    command: String,
    environment: Vec<(&'static str, String)>,
) -> bool {
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(&command).envs(environment).stdin(Stdio::null()).kill_on_drop(true);
    let why = match timeout(TIMEOUT, shell.status()).await {
        Ok(Ok(status)) if status.success() => {
            tracing::info!(hook = name, "hook command finished");
            return true;
        }
        Ok(Ok(status)) => status.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("timed out after {} s", TIMEOUT.as_secs()),
    };
    tracing::error!(code = %Code::HOOK, hook = name, command, why, "hook command failed");
    false
}
