//! An operator's own command, run when something has happened.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

use crate::explain::Code;

/// A command that takes longer is ended.
const WITHIN: Duration = Duration::from_secs(60);

/// Runs `command` by `sh -c` with `environment`; `true` if it ended with 0. What it writes goes where
/// our own words go. A failure is told, and nothing waits for it that must not.
pub async fn run(
    name: &'static str,
    command: String,
    environment: Vec<(&'static str, String)>,
) -> bool {
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(&command).envs(environment).stdin(Stdio::null()).kill_on_drop(true);
    let why = match timeout(WITHIN, shell.status()).await {
        Ok(Ok(status)) if status.success() => {
            tracing::info!(hook = name, "hook command finished");
            return true;
        }
        Ok(Ok(status)) => status.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("timed out after {} s", WITHIN.as_secs()),
    };
    tracing::error!(code = %Code::HOOK, hook = name, command, why, "hook command failed");
    false
}
