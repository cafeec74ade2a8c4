//! `ranking`: one of two replicas' servers is 20 times slower when the source dies; who should follow?
//!
//! A run has two deaths under the same load: after one the slow server is made the source, after the other the
//! well one. Right before each, every way to choose says whom it would take, and is given what that kind of
//! successor did in this run. Chance is given the mean of both.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::Bench;
use super::report::{Aim, Report};
use super::side::all_caught_up;
use super::slowed::Slowed;
use super::statistics::Series;
use crate::bench::load::writers::{Book, Writers};
use crate::cluster::{Cluster, Server};

const OURS: &str = "ranking";
const CHANCE: &str = "by chance";
/// The most advanced, by this figure of the status.
const ADVANCED: [(&str, &str); 2] =
    [("most received", "flushed_lsn"), ("most applied", "applied_lsn")];
const FIGURES: [&str; 2] = ["time to writable", "commit afterwards, p50"];
const SOON: Duration = Duration::from_secs(120);

/// What came of one death.
struct Trial {
    /// Of each way to choose, whether it would have taken the slow one.
    choices: Vec<(&'static str, bool)>,
    /// [`FIGURES`], in milliseconds.
    took: [f64; 2],
}

/// Measures and compares.
///
/// # Errors
/// Nobody took over, or an old source did not come back.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    let cluster = Cluster::start(bench.flavor, &["--routers", "1", "--promote", "manual"]).await?;
    let writers = Writers::at_router(&cluster, report).await?;
    for run in 1..=bench.runs {
        println!("run {run} of {}", bench.runs);
        // In turns the first and the second by name, which decides where nothing else does.
        let which = run as usize % 2;
        let well = trial(bench, &cluster, &writers, which, 1 - which).await?;
        let slow = trial(bench, &cluster, &writers, 1 - which, 1 - which).await?;
        for (at, what) in FIGURES.into_iter().enumerate() {
            let of = |takes_slow| if takes_slow { slow.took[at] } else { well.took[at] };
            for ((side, first), (_, second)) in well.choices.iter().zip(&slow.choices) {
                report.add(side, what, "ms", f64::midpoint(of(*first), of(*second)));
            }
            report.add(CHANCE, what, "ms", f64::midpoint(well.took[at], slow.took[at]));
        }
    }
    let book = writers.stop().await?;
    all_caught_up(&cluster).await?;
    book.check(report, "all", &cluster.servers()?).await?;
    for what in FIGURES {
        for peer in ADVANCED.map(|(side, _)| side).into_iter().chain([CHANCE]) {
            report.compare_means(what, OURS, peer, Aim::AtMost(1.0))?;
        }
    }
    Book::judge(report, "all")?;
    cluster.end().await?;
    Ok(())
}

/// The source dies while replica number `slow` is, and number `to` follows it.
async fn trial(
    bench: Bench,
    cluster: &Cluster,
    writers: &Writers,
    slow: usize,
    to: usize,
) -> Result<Trial> {
    let old = cluster.source()?;
    let mut replicas = cluster.servers()?;
    replicas.retain(|server| server.name != old.name);
    let slowed = Slowed::start(replicas[slow].pid);
    let load = Duration::from_millis(bench.size(3000, 500));
    writers.write(true);
    tokio::time::sleep(load).await;
    let choices = choices(cluster, &replicas, &replicas[slow].name).await?;

    let died = Instant::now();
    cluster.kill_server(&old.name)?;
    let dead = Instant::now();
    // Sooner, the dead one would be asked to hand over.
    while !cluster.status().await?["alarms"].to_string().contains("is considered failed") {
        ensure!(died.elapsed() < SOON, "the coordinator does not see that {} is dead", old.name);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    cluster.subcommand(&["switchover", "--to", &replicas[to].name]).await?;
    let first = writers.first_after(dead, SOON).await?;
    tokio::time::sleep(load).await;
    let mut commits = Series::default();
    for ack in writers.between(first, Instant::now()) {
        commits.push((ack.ended - ack.began).as_secs_f64() * 1e3);
    }

    writers.write(false);
    slowed.end();
    cluster.successor(&old.name, SOON).await?;
    cluster.restart(&old.name).await?;
    cluster.follows(&old.name, SOON).await?;
    all_caught_up(cluster).await?;
    Ok(Trial { choices, took: [(first - died).as_secs_f64() * 1e3, commits.median()] })
}

async fn choices(
    cluster: &Cluster,
    replicas: &[Server],
    slow: &str,
) -> Result<Vec<(&'static str, bool)>> {
    let ranking = cluster.subcommand(&["status", "--if-source-died"]).await?;
    println!("  {slow} is slow: {}", ranking.trim().replace('\n', "; "));
    ensure!(ranking.starts_with("1. "), "nobody could follow");
    let mut choices = vec![(OURS, ranking.starts_with(&format!("1. {slow}:")))];
    let status = cluster.status().await?;
    let members = status["members"].as_array().context("no members")?;
    for (side, figure) in ADVANCED {
        let all =
            members.iter().filter(|one| replicas.iter().any(|replica| one["name"] == replica.name));
        let most = all.max_by_key(|one| one[figure].as_u64()).context("no replica")?;
        choices.push((side, most["name"] == slow));
    }
    let wrong: Vec<_> = choices.iter().filter(|(_, slow)| *slow).map(|(side, _)| side).collect();
    println!("  it would be taken by {wrong:?}");
    Ok(choices)
}
