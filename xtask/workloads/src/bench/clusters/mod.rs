//! `clusters`: the cost of the commit wait, one cluster's commits while another is down, and the merged feed.

mod simulated;

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use mysql_async::prelude::Queryable;
use plimsoll_driver::Signal;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::Bench;
use super::delays::Delays;
use super::report::{Aim, Report};
use super::statistics::Series;
use crate::bench::load::writers::{self, Writers};
use crate::cluster::{Cluster, get, program};

const OFF: &str = "without the wait";
const HALF: &str = "skew of half the quorum's latency";
const WHOLE: &str = "skew of the quorum's latency";
const UP: &str = "X up";
const DOWN: &str = "X down";
const MERGED: &str = "merged";
const ALONE: &str = "one cluster's feed";
const DELAY: &str = "commit to line";
const INSERT: &str = "INSERT INTO bench.ledger (client, number) VALUES (99, 0)";
const ZONES_ROUND_TRIP: Duration = Duration::from_millis(2);

pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    let mut delays = Delays::build()?;
    let mut arguments = bench.server_options();
    arguments.extend(["--replicas", "1", "--witnesses", "1", "--promote", "manual"]);
    let x = Cluster::start_with(bench.flavor, &arguments, &delays.environment()).await?;
    report.server_version(Cluster::text(&x.source()?, "SELECT VERSION()").await?);
    writers::create(&x.source()?).await?;
    commit_wait(bench, &x, "commit, loopback", report).await?;
    delays.add_member_links(&x, ZONES_ROUND_TRIP)?;
    for name in ["s2-agent", "witness-1", "s1-agent"] {
        x.signal(name, Signal::Kill).await?;
        x.restart(name).await?;
    }
    commit_wait(bench, &x, "commit, zones", report).await?;
    x.end().await?;

    arguments.extend(["--max-clock-skew", "500us"]);
    let mut all = Vec::new();
    for _ in 0..3 {
        let cluster = Cluster::start(bench.flavor, &arguments).await?;
        writers::create(&cluster.source()?).await?;
        all.push(cluster);
    }
    feed_delay(bench, &all, report).await?;
    let status = all[0].status().await?;
    all.pop().context("no cluster")?.end().await?;
    outage(bench, &all[0], &all[1], report).await?;
    for cluster in all {
        cluster.end().await?;
    }
    simulated::run(bench, &status, report).await
}

/// The time from a frame's stamp until its quorum has flushed it, in microseconds, as the source's agent measures it.
async fn quorum_latency(cluster: &Cluster, commits: u32) -> Result<f64> {
    let url = format!("http://{}/metrics", cluster.source()?.agent.http);
    let totals = || -> Result<[f64; 2]> {
        let text = ureq::Agent::config_builder()
            .proxy(None)
            .build()
            .new_agent()
            .get(&url)
            .call()?
            .body_mut()
            .read_to_string()?;
        let of = |part: &str| {
            let line = text
                .lines()
                .find(|line| line.starts_with(&format!("plimsoll_commit_seconds_{part}")));
            line.and_then(|line| line.rsplit(' ').next()?.parse().ok())
                .context("no plimsoll_commit_seconds")
        };
        Ok([of("sum")?, of("count")?])
    };
    let (mut conn, mut means) = (Cluster::connect(&cluster.source()?).await?, Series::default());
    for _ in 0..9 {
        let before = totals()?;
        for _ in 0..commits {
            conn.query_drop(INSERT).await?;
        }
        let after = totals()?;
        means.push((after[0] - before[0]) / (after[1] - before[1]) * 1e6);
    }
    Ok(means.median())
}

/// One client. The settings take turns.
async fn commit_wait(
    bench: Bench,
    cluster: &Cluster,
    figure: &str,
    report: &mut Report,
) -> Result<()> {
    cluster.subcommand(&["timestamp", "max-clock-skew", "off"]).await?;
    let mut conn = Cluster::connect(&cluster.source()?).await?;
    conn.query_drop(INSERT).await?;
    let (turn, latency) = (bench.size(200, 10), quorum_latency(cluster, bench.size(100, 5)).await?);
    report.add(OFF, &format!("{figure}, quorum's latency"), "us", latency);
    let skews = [(OFF, 0.0), (HALF, latency / 2.0), (WHOLE, latency)];
    for _ in 0..bench.runs {
        let mut times = skews.map(|_| Vec::new());
        for _ in 0..bench.size(6, 1) {
            for ((_, skew), times) in skews.iter().zip(&mut times) {
                cluster
                    .subcommand(&["timestamp", "max-clock-skew", &format!("{skew:.0}us")])
                    .await?;
                tokio::time::sleep(Duration::from_millis(50)).await;
                for _ in 0..turn {
                    let began = Instant::now();
                    conn.query_drop(INSERT).await?;
                    times.push(began.elapsed().as_secs_f64() * 1e6);
                }
            }
        }
        for ((side, _), times) in skews.into_iter().zip(times) {
            report.add_times(side, figure, "us", times)?;
        }
    }
    for side in [HALF, WHOLE] {
        report.compare(&format!("{figure}, p50"), side, OFF, Aim::AtMost(1.05))?;
    }
    Ok(())
}

/// Y's commits, while X is idle and while its processes are frozen.
async fn outage(bench: Bench, x: &Cluster, y: &Cluster, report: &mut Report) -> Result<()> {
    let writers = Writers::start(&[Cluster::login(&y.source()?)]);
    tokio::time::sleep(Duration::from_secs(bench.size(3, 1))).await;
    for _ in 0..bench.runs {
        for (side, signal) in [(DOWN, Signal::Stop), (UP, Signal::Continue)] {
            for name in ["coordinator-1", "witness-1", "s2-agent", "s1-agent", "s2", "s1"] {
                x.signal(name, signal).await?;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            let began = Instant::now();
            tokio::time::sleep(Duration::from_secs(bench.size(5, 1))).await;
            writers.report(report, side, began)?;
        }
    }
    writers.stop().await?;
    report.compare("commits", DOWN, UP, Aim::AtLeast(1.0))
}

fn tail(arguments: &[&str]) -> Result<(Child, Lines<BufReader<ChildStdout>>)> {
    let mut command = Command::new(program());
    command.arg("tail").args(arguments).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().context("start plimsoll tail")?;
    let lines =
        BufReader::with_capacity(1 << 20, child.stdout.take().context("no output")?).lines();
    Ok((child, lines))
}

/// Two clusters take turns to commit, and the third is idle. The time counts from the COMMIT's return.
async fn feed_delay(bench: Bench, all: &[Cluster], report: &mut Report) -> Result<()> {
    let list = all.iter().map(|one| one.coordinator()).collect::<Result<Vec<_>>>()?.join(",");
    let replica = all[0].replicas()?.remove(0).agent.http;
    for _ in 0..bench.runs {
        for (side, arguments, writing) in
            [(MERGED, ["--clusters", &list], 2), (ALONE, ["--agent", &replica], 1)]
        {
            let now = get(&all[0].source()?.agent.http, "/v1/clock").await?["micros"].clone();
            let (_tail, mut lines) =
                tail(&[&arguments[..], &["--from", &format!("timestamp:{now}.0")]].concat())?;
            let (mut conns, mut times) = (Vec::new(), Vec::new());
            for cluster in &all[..writing] {
                conns.push(Cluster::connect(&cluster.source()?).await?);
            }
            for turn in 0..bench.size(201, 11) {
                conns[turn % writing].query_drop(INSERT).await?;
                let began = Instant::now();
                while !lines
                    .next_line()
                    .await?
                    .context("the feed has ended")?
                    .contains("\"insert\"")
                {}
                // The first one includes the start.
                times.extend((turn > 0).then(|| began.elapsed().as_secs_f64() * 1e3));
                tokio::time::sleep(Duration::from_micros(turn as u64 * 7919 % 20_000)).await;
            }
            report.add_times(side, DELAY, "ms", times)?;
        }
    }
    report.hold(&format!("{DELAY}, p99"), MERGED, Aim::AtMost(100.0))
}
