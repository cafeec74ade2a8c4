//! `slow-member`: five members, two of them witnesses, and one that is 20 times slower; how soon do COMMITs
//! return under each rule?
//!
//! The slow one's agent is stopped for 19 of every 20 ms, so that it has a twentieth of the time for
//! whatever it does. Clients write at the source; the rules take turns in one cluster.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::Bench;
use super::report::{Aim, Report};
use super::side::all_caught_up;
use super::slowed::Slowed;
use crate::bench::load::writers::{self, Book, Writers};
use crate::cluster::Cluster;

/// Two of five logs; a new source needs four.
const ANY: &str = "any two logs";
/// Three of five, always; a new source needs three.
const MAJORITY: &str = "majority";
/// Weights; a new source needs three, as with the majority.
const WEIGHTED: &str = "weighted";
const RULES: [(&str, [&str; 2]); 3] = [
    (MAJORITY, ["--tolerate=2", "--weighted=false"]),
    (ANY, ["--tolerate=1", "--weighted=false"]),
    (WEIGHTED, ["--tolerate=1", "--weighted"]),
];
const SLOW: &str = "s3";

/// Measures and compares.
///
/// # Errors
/// A rule is refused, or commits stop.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    let cluster = Cluster::start(bench.flavor, &["--witnesses", "2"]).await?;
    let source = cluster.source()?;
    report.server_version(Cluster::text(&source, "SELECT VERSION()").await?);
    writers::create(&source).await?;
    let slow = Slowed::start(cluster.server(SLOW)?.agent.pid);
    let writers = Writers::start(&[Cluster::login(&source)]);
    // Weights are by what was measured in the last minute.
    tokio::time::sleep(Duration::from_secs(bench.size(60, 15))).await;
    for run in 1..=bench.runs {
        println!("run {run} of {}", bench.runs);
        for (name, rule) in RULES {
            let said = cluster.subcommand(&["quorum", "set", rule[0], rule[1]]).await?;
            println!("  {}", said.trim().lines().next().unwrap_or_default());
            tokio::time::sleep(Duration::from_secs(1)).await;
            let began = Instant::now();
            tokio::time::sleep(Duration::from_secs(bench.size(6, 1))).await;
            writers.report(report, name, began)?;
        }
    }
    let book = writers.stop().await?;
    slow.end();
    all_caught_up(&cluster).await?;
    book.check(report, "all", &cluster.servers()?).await?;
    for part in ["p50", "p99"] {
        let what = format!("commit, {part}");
        report.compare(&what, WEIGHTED, MAJORITY, Aim::AtMost(0.7))?;
        report.compare(&what, WEIGHTED, ANY, Aim::None)?;
    }
    report.hold("longest time without a commit", WEIGHTED, Aim::None)?;
    Book::judge(report, "all")?;
    cluster.end().await?;
    Ok(())
}
