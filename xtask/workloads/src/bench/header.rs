//! The part of `reads` that times a read with the timestamp header, on a router whose default is `strong`.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use plimsoll_driver::Signal;

use super::Bench;
use super::delays::Delays;
use super::report::{Aim, Report};
use crate::bench::load::clients::{ROW_BYTES, ROWS, Way, fill};
use crate::cluster::Cluster;

const HEADER: &str = "with the header";
const SESSION: &str = "session";
const STRONG: &str = "strong";
const ZONES_ROUND_TRIP: Duration = Duration::from_millis(2);
const ROUND_TRIPS: &str = "one read, zones, round trips beyond a session read";
/// The sides take turns after so many reads.
const TURN: u32 = 50;

/// In `zones`, the agents are 2 ms from the router and from each other. The replica's server is beside the router.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    let mut delays = Delays::build()?;
    let mut arguments = bench.server_options();
    arguments.extend(["--routers", "1", "--promote", "manual"]);
    let cluster = Cluster::start_with(bench.flavor, &arguments, &delays.environment()).await?;
    fill(&cluster.source()?).await?;
    let token = Cluster::token(&cluster.source()?).await?;
    measure(bench, &cluster, &token, "one read, loopback", report).await?;

    delays.add_member_links(&cluster, ZONES_ROUND_TRIP)?;
    for name in ["s2-agent", "s3-agent", "s1-agent", "router-1"] {
        cluster.signal(name, Signal::Kill).await?;
        cluster.restart(name).await?;
    }
    measure(bench, &cluster, &token, "one read, zones", report).await?;
    let p50 = |side| report.median(side, "one read, zones, p50");
    let trips = (p50(STRONG)? - p50(SESSION)?) / (ZONES_ROUND_TRIP.as_secs_f64() * 1e6);
    report.add(STRONG, ROUND_TRIPS, "", trips);
    report.hold(ROUND_TRIPS, STRONG, Aim::AtMost(1.3))?;
    cluster.end().await
}

async fn measure(
    bench: Bench,
    cluster: &Cluster,
    token: &str,
    figure: &str,
    report: &mut Report,
) -> Result<()> {
    for replica in cluster.replicas()? {
        Cluster::applied(&replica, token, Duration::from_secs(60)).await?;
    }
    let (source, port) = (cluster.source()?, cluster.router()?.port);
    let hint = format!("/* plimsoll: request_token={token} */ ");
    for _ in 0..bench.runs {
        let mut sides = Vec::new();
        for (name, level, hint) in
            [(SESSION, Some(SESSION), ""), (HEADER, None, &hint), (STRONG, None, "")]
        {
            sides.push((
                name,
                hint,
                Way::new(name, &source, port, level).connect().await?,
                Vec::new(),
            ));
        }
        for turn in 0..bench.size(40, 2) {
            for (_, hint, conn, times) in &mut sides {
                for id in turn * TURN..(turn + 1) * TURN {
                    let query = format!("{hint}SELECT v FROM bench.t WHERE id = {}", id % ROWS);
                    let began = Instant::now();
                    let row: Option<String> = conn.query_first(query).await?;
                    times.push(began.elapsed().as_secs_f64() * 1e6);
                    ensure!(row.is_some_and(|row| row.len() == ROW_BYTES), "a row is missing");
                }
            }
        }
        for (name, _, conn, times) in sides {
            conn.disconnect().await?;
            report.add_times(name, figure, "us", times)?;
        }
    }
    report.compare(&format!("{figure}, p50"), HEADER, SESSION, Aim::AtMost(1.1))?;
    report.compare(&format!("{figure}, p50"), STRONG, SESSION, Aim::None)
}
