//! `switchover`: the source hands over under load; for how long does nobody's write return, and is any client
//! told an error?
//!
//! The clients write all the time, through our router.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::Bench;
use super::report::{Aim, Report};
use super::side::all_caught_up;
use crate::bench::load::writers::{Book, Writers};
use crate::cluster::Cluster;

const OURS: &str = "ours";
const PAUSED: &str = "longest time without an acknowledged write";
const ERRORS: &str = "errors that clients were told";
const SOON: Duration = Duration::from_secs(60);

/// Measures.
///
/// # Errors
/// The source does not hand over.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    let cluster = Cluster::start(bench.flavor, &["--routers", "1"]).await?;
    let writers = Writers::at_router(&cluster, report).await?;
    let began = Instant::now();
    for run in 1..=bench.runs {
        let old = cluster.source()?;
        writers.first_after(Instant::now(), SOON).await?;
        tokio::time::sleep(Duration::from_millis(bench.size(3000, 500))).await;
        let asked = Instant::now();
        println!("{run} of {}: {}", bench.runs, cluster.subcommand(&["switchover"]).await?.trim());
        let done = writers.first_after(Instant::now(), SOON).await?;
        let paused = writers.longest_pause(asked, done);
        report.add(OURS, PAUSED, "ms", paused.as_secs_f64() * 1e3);
        let usual = writers.longest_pause(asked - Duration::from_millis(400), asked);
        report.add(OURS, "the same in the 0.4 s before", "ms", usual.as_secs_f64() * 1e3);
        for error in writers.errors(asked, done).iter().take(3) {
            println!("  a client was told: {error}");
        }
        cluster.successor(&old.name, SOON).await?;
        cluster.follows(&old.name, SOON).await?;
    }
    let errors = writers.errors(began, Instant::now()).len();
    report.add(OURS, ERRORS, "", errors as f64);
    let book = writers.stop().await?;
    all_caught_up(&cluster).await?;
    book.check(report, OURS, &cluster.servers()?).await?;
    report.hold(PAUSED, OURS, Aim::None)?;
    report.hold_part(PAUSED, OURS, ("p99", 0.99), Aim::AtMost(300.0))?;
    report.hold(ERRORS, OURS, Aim::AtMost(0.0))?;
    Book::judge(report, OURS)?;
    cluster.end().await?;
    Ok(())
}
