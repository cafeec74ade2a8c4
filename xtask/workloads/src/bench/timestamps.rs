//! Timestamps from 1, 3 and 5 servers, hosted by agents as always; one of them killed meanwhile.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::Bench;
use super::report::{Aim, Report};
use crate::cluster::{Cluster, program};

/// Each with members of its own, and an idle server beside the first.
const SIDES: [(&str, usize); 3] = [("N = 1", 1), ("N = 3", 3), ("N = 5", 5)];
const CLIENTS: [u32; 3] = [1, 4, 16];
/// As many as wait together at a busy source.
const RUN: u32 = 64;
/// The clients while a server is killed.
const MEANWHILE: u32 = 4;

/// What `plimsoll timestamp measure --json` says.
#[derive(Debug, Deserialize)]
struct Measured {
    timestamps_per_second: f64,
    p50_us: f64,
    p99_us: f64,
    longest_ms: f64,
    failed: u64,
}

/// Measures and compares.
///
/// # Errors
/// A side could not be measured, or gave an error in the place of a timestamp.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    for run in 1..=bench.runs {
        for (side, servers) in SIDES {
            println!("run {run} of {}: {side}", bench.runs);
            one(bench, report, side, servers).await?;
        }
    }
    for clients in CLIENTS {
        let what = median(clients);
        report.compare(&what, SIDES[1].0, SIDES[0].0, Aim::AtMost(1.6))?;
        report.compare(&what, SIDES[2].0, SIDES[0].0, Aim::None)?;
    }
    for (side, _) in SIDES {
        report.hold(&in_runs(CLIENTS[2]), side, Aim::AtLeast(1e6))?;
    }
    for (side, _) in SIDES.into_iter().skip(1) {
        let ratio = report.median(side, AFTER)? / report.median(side, &median(MEANWHILE))?;
        report.add(side, "p50 with one server killed / with all", "x", ratio);
        report.hold("p50 with one server killed / with all", side, Aim::AtMost(1.4))?;
        report.hold(LONGEST, side, Aim::None)?;
    }
    Ok(())
}

const AFTER: &str = "4 clients, one server killed: p50";
const LONGEST: &str = "4 clients, the longest wait while one server is killed";

fn median(clients: u32) -> String {
    format!("{clients} clients: p50")
}

fn in_runs(clients: u32) -> String {
    format!("{clients} clients, runs of {RUN}")
}

async fn one(bench: Bench, report: &mut Report, side: &'static str, servers: usize) -> Result<()> {
    let (witnesses, servers) = (servers.max(2) - 1, servers.to_string());
    let witnesses = witnesses.to_string();
    let arguments = ["--replicas", "0", "--witnesses", &witnesses, "--timestamps", &servers];
    let cluster = Cluster::start(bench.flavor, &arguments).await?;
    let seconds = bench.size(3, 1);
    for clients in CLIENTS {
        let found = measure(&cluster, clients, 1, seconds).await?;
        report.add(side, &format!("{clients} clients: rate"), "/s", found.timestamps_per_second);
        report.add(side, &median(clients), "us", found.p50_us);
        report.add(side, &format!("{clients} clients: p99"), "us", found.p99_us);
        let found = measure(&cluster, clients, RUN, seconds).await?;
        report.add(side, &in_runs(clients), "/s", found.timestamps_per_second);
    }
    if servers != "1" {
        // The source's own and this one are the nearest: the worst that can be lost.
        let killing = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            cluster.kill_witness(0)
        };
        let (found, killed) = tokio::join!(measure(&cluster, MEANWHILE, 1, seconds), killing);
        killed?;
        report.add(side, LONGEST, "ms", found?.longest_ms);
        let found = measure(&cluster, MEANWHILE, 1, seconds).await?;
        report.add(side, AFTER, "us", found.p50_us);
    }
    cluster.end().await?;
    Ok(())
}

async fn measure(cluster: &Cluster, clients: u32, run: u32, seconds: u32) -> Result<Measured> {
    let mut command = Command::new(program());
    command.args(["timestamp", "measure", "--json", "--coordinator", &cluster.coordinator()?]);
    command.arg("--config").arg(cluster.dir().join("conf/coordinator-1.toml"));
    for (option, value) in [("--clients", clients), ("--run", run), ("--seconds", seconds)] {
        command.args([option, &value.to_string()]);
    }
    let done = tokio::task::spawn_blocking(move || command.output());
    let done = done.await?.context("start plimsoll timestamp measure")?;
    let words = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "plimsoll timestamp measure: {words}");
    let found: Measured = serde_json::from_slice(&done.stdout).context("what it says")?;
    ensure!(found.failed == 0, "{} questions without an answer", found.failed);
    Ok(found)
}
