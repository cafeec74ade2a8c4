//! `coordinator-down`: commits do not need the coordinator, so killing it should cost nothing.
//!
//! Clients write at the source all the time; phases with the coordinator and without take turns.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::Bench;
use super::report::{Aim, Report};
use super::side::all_caught_up;
use crate::bench::load::writers::{self, Book, Writers};
use crate::cluster::Cluster;

const UP: &str = "coordinator up";
const DOWN: &str = "coordinator down";
const RATE: &str = "commits";
const TIME: &str = "commit";
const SOON: Duration = Duration::from_secs(60);

/// Measures and compares.
///
/// # Errors
/// Commits stop, or the coordinator does not come back.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    let cluster = Cluster::start(bench.flavor, &[]).await?;
    let source = cluster.source()?;
    report.server_version(Cluster::text(&source, "SELECT VERSION()").await?);
    writers::create(&source).await?;
    let writers = Writers::start(&[Cluster::login(&source)]);
    // Plans, buffers and connections get warm.
    tokio::time::sleep(Duration::from_secs(bench.size(5, 1))).await;
    for run in 1..=bench.runs {
        println!("run {run} of {}", bench.runs);
        phase(bench, report, UP, &writers).await?;
        cluster.kill_coordinator()?;
        phase(bench, report, DOWN, &writers).await?;
        cluster.restart("coordinator-1").await?;
        // Everybody registers again.
        writers.first_after(Instant::now(), SOON).await?;
        tokio::time::sleep(Duration::from_secs(bench.size(5, 1))).await;
    }
    let book = writers.stop().await?;
    all_caught_up(&cluster).await?;
    book.check(report, "all", &cluster.servers()?).await?;
    report.compare(RATE, DOWN, UP, Aim::AtLeast(1.0))?;
    report.compare(&format!("{TIME}, p50"), DOWN, UP, Aim::AtMost(1.0))?;
    report.compare(&format!("{TIME}, p99"), DOWN, UP, Aim::None)?;
    Book::judge(report, "all")?;
    cluster.end().await?;
    Ok(())
}

async fn phase(
    bench: Bench,
    report: &mut Report,
    side: &'static str,
    writers: &Writers,
) -> Result<()> {
    let began = Instant::now();
    tokio::time::sleep(Duration::from_secs(bench.size(8, 1))).await;
    writers.report(report, side, began)
}
