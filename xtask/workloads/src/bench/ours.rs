//! Our processes beside servers that are there already: a source whose binlog is full, to be read from
//! its first transaction on.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::bench::peers::native;
use crate::cluster::{Cluster, Flavor, Server, get, program};

/// The applier holds this lock. While a benchmark does, the agent receives the log and applies nothing.
pub const APPLIER_LOCK: &str = "'plimsoll.applier'";
/// A log that does not have the binlog by then never gets it.
const CAPTURE_MAX: Duration = Duration::from_secs(300);
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// Has the source's agent, at its first start, begin at the binlog's beginning.
///
/// # Errors
/// The file cannot be written.
pub fn start_at_earliest(cluster: &Cluster) -> Result<()> {
    // The table of the server is the last of the file.
    edit(cluster, "s1-agent.toml", |text| text + "start = \"earliest\"\n")
}

/// A cluster of one member: COMMIT waits for its flush alone.
///
/// # Errors
/// The file cannot be written.
pub fn tolerate_nothing(cluster: &Cluster) -> Result<()> {
    edit(cluster, "coordinator-1.toml", |text| text.replace("tolerate = 1", "tolerate = 0"))
}

/// Changes a configuration file; its process finds it at its next start.
///
/// # Errors
/// There is nothing to change, or the file cannot be written.
pub fn edit(cluster: &Cluster, name: &str, change: impl Fn(String) -> String) -> Result<()> {
    let path = cluster.dir().join("conf").join(name);
    let before = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let after = change(before.clone());
    ensure!(after != before, "{} has nothing to change", path.display());
    std::fs::write(&path, after).with_context(|| path.display().to_string())
}

/// Kills and restarts every server's agent, without a failover, so that their connections are new.
///
/// # Errors
/// One does not start.
pub async fn restart_agents(cluster: &Cluster) -> Result<()> {
    let agents: Vec<_> =
        cluster.servers()?.iter().map(|one| format!("{}-agent", one.name)).collect();
    cluster.subcommand(&["pause"]).await?;
    for agent in &agents {
        cluster.signal(agent, plimsoll_driver::Signal::Kill).await?;
    }
    for agent in &agents {
        cluster.restart(agent).await?;
    }
    Ok(())
}

/// Ends our processes and has everybody forget that they were ever there.
///
/// # Errors
/// One does not end, or the source refuses.
pub async fn forget(cluster: &Cluster) -> Result<()> {
    cluster.forget_roles().await?;
    native::forget_ours(&cluster.source()?).await
}

/// Returns when the log of the source's agent has the whole binlog, released by the quorum.
///
/// # Errors
/// It has not in time; says what the agent says.
pub async fn captured(flavor: Flavor, source: &Server) -> Result<()> {
    let (file, offset) = native::binlog_end(flavor, source).await?;
    let until = Instant::now() + CAPTURE_MAX;
    loop {
        // Refused until it is up.
        let status = get(&source.agent.http, "/v1/status").await;
        if let Ok(status) = &status
            && reached(status, &file, offset)?
        {
            return Ok(());
        }
        ensure!(Instant::now() < until, "the log does not reach {file}:{offset}: {status:?}");
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

fn reached(status: &Value, file: &str, offset: u64) -> Result<bool> {
    let Some(at) = status["acknowledged"].as_str() else {
        return Ok(false);
    };
    let (at_file, at_offset) = at.rsplit_once(':').context("no position")?;
    let at_offset: u64 = at_offset.parse().context("no offset")?;
    Ok((at_file, at_offset) >= (file, offset))
}

/// Bytes of the agent's log, every one checked.
///
/// # Errors
/// The log is damaged.
pub fn log_bytes(server: &Server) -> Result<u64> {
    let mut verify = Command::new(program());
    verify.args(["log", "verify"]).arg(&server.agent.log);
    let done = verify.output().context("start plimsoll log verify")?;
    let said = String::from_utf8_lossy(&done.stdout);
    let words = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "plimsoll log verify: {said}{words}");
    let first = said.lines().next().unwrap_or_default();
    let bytes = first.strip_suffix(" bytes").and_then(|rest| rest.rsplit(' ').next());
    bytes.and_then(|word| word.parse().ok()).with_context(|| format!("no bytes in {said}"))
}

/// The most memory that a process ever held, in MiB.
///
/// # Errors
/// It is gone.
pub fn peak_memory(pid: u32) -> Result<f64> {
    memory(pid, "VmHWM:")
}

/// A process's resident memory without mapped files, in MiB.
///
/// # Errors
/// It is gone.
pub fn anonymous_memory(pid: u32) -> Result<f64> {
    memory(pid, "RssAnon:")
}

fn memory(pid: u32, field: &'static str) -> Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).context("the process")?;
    let line = text.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|line| line.split_whitespace().next()).context(field)?;
    Ok(kib.parse::<f64>()? / 1024.0)
}
