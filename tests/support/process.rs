//! A process's memory and its exit.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::playground::exists;
use super::wait;

/// In bytes. `field` is a size in `/proc/PID/status`, such as `VmRSS`.
pub fn memory(pid: u32, field: &str) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    let line = line.with_context(|| format!("process {pid} has no {field}"))?;
    let kib: u64 = line.trim_end_matches("kB").trim().parse()?;
    Ok(kib << 10)
}

/// Waits until the process has exited.
pub async fn exits(what: &str, within: Duration, pid: u32) -> Result<()> {
    wait::until(what, within, async || {
        ensure!(!exists(pid), "it still runs");
        Ok(())
    })
    .await
}
