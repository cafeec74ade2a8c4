//! `router`: point selects and results of 10 MB, direct and through a router, with 1, 16 and 64 clients.
//!
//! The clients read one table at the source, each over a connection of its own. Ours runs at its default
//! level and has no replica, so that every side asks the same server. MySQL Router is measured
//! where MySQL is.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;

use super::Bench;
use super::report::{Aim, Report};
use crate::bench::load::clients::{
    ROW_BYTES, ROWS, Way, fill, load, point_rate, point_time, points,
};
use crate::bench::peers::mysql_router::MysqlRouter;
use crate::cluster::{Cluster, Flavor};
use xtask::shell::Root;

const CLIENTS: [usize; 3] = [1, 16, 64];
/// What may be added to the median of a point select.
const ADDED_US: f64 = 60.0;
const DIRECT: &str = "direct";
const OURS: &str = "ours";
const PEER: &str = "MySQL Router";

/// Measures and compares. With `targets`, only point selects through the two routers.
///
/// # Errors
/// A side could not be measured, or gave something else.
pub async fn run(bench: Bench, targets: bool, report: &mut Report) -> Result<()> {
    let mut arguments = bench.server_options();
    // Its own connections, and those that come through both routers.
    arguments.extend(["--server-option", "max_connections=500"]);
    arguments.extend(["--replicas", "0", "--witnesses", "1", "--routers", "1"]);
    let cluster = Cluster::start(bench.flavor, &arguments).await?;
    let source = cluster.source()?;
    report.server_version(Cluster::text(&source, "SELECT VERSION()").await?);
    fill(&source).await?;
    let peer = match bench.flavor {
        Flavor::Mysql => Some(MysqlRouter::start(Root::find(), cluster.home(), source.port)?),
        Flavor::Mariadb => None,
    };
    let ours = Way::new(OURS, &source, cluster.router()?.port, None);
    // From now on every read has an acknowledged write to see.
    let mut writer = ours.connect().await?;
    writer.query_drop("UPDATE bench.t SET v = UPPER(v) WHERE id = 0").await?;
    writer.disconnect().await?;
    let mut ways = vec![ours];
    ways.extend(peer.as_ref().map(|peer| Way::new(PEER, &source, peer.port(), None)));
    ways.extend((!targets).then(|| Way::new(DIRECT, &source, source.port, None)));
    let during = Duration::from_millis(bench.size(if targets { 3000 } else { 5000 }, 300));
    for run in 1..=bench.runs {
        println!("run {run} of {}", bench.runs);
        for clients in CLIENTS {
            for way in &ways {
                points(during, report, way, clients).await?;
                if !targets {
                    results(during, report, way, clients).await?;
                }
            }
        }
    }
    if targets {
        for clients in CLIENTS {
            report.compare(&point_rate(clients), OURS, PEER, Aim::AtLeast(1.0))?;
        }
    } else {
        compare(report, peer.is_some())?;
    }
    drop(peer);
    cluster.end().await?;
    Ok(())
}

fn compare(report: &mut Report, peer: bool) -> Result<()> {
    for clients in CLIENTS {
        for what in [point_rate(clients), result_rate(clients)] {
            if peer {
                report.compare(&what, OURS, PEER, Aim::AtLeast(1.0))?;
            }
            report.compare(&what, OURS, DIRECT, Aim::None)?;
        }
    }
    let median = point_time(1, "p50");
    let added = report.median(OURS, &median)? - report.median(DIRECT, &median)?;
    report.add(OURS, "added to the median", "us", added);
    report.hold("added to the median", OURS, Aim::AtMost(ADDED_US))
}

fn result_rate(clients: usize) -> String {
    format!("results of 10 MB, {clients} clients")
}

async fn results(during: Duration, report: &mut Report, way: &Way, clients: usize) -> Result<()> {
    let began = Instant::now();
    let times = load(way, clients, during, |mut conn, until| async move {
        let mut times = Vec::new();
        while times.is_empty() || Instant::now() < until {
            let began = Instant::now();
            let mut rows = 0;
            let mut result = conn.query_iter("SELECT id, v FROM bench.t").await?;
            while let Some(row) = result.next().await? {
                rows += u32::from(!row.is_empty());
            }
            drop(result);
            times.push(began.elapsed().as_secs_f64() * 1e6);
            ensure!(rows == ROWS, "{rows} rows");
        }
        conn.disconnect().await?;
        Ok(times)
    })
    .await?;
    let megabytes = times.len() as f64 * f64::from(ROWS) * ROW_BYTES as f64 / 1e6;
    report.add(way.name, &result_rate(clients), "MB/s", megabytes / began.elapsed().as_secs_f64());
    Ok(())
}
