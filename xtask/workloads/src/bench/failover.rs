//! `failover`: the source's server dies under load; when is the first write acknowledged again?
//!
//! Clients write all the time, through our router. Of what they are told, that counts which was asked after
//! the death: another server must have taken it. Then they rest while the old source is started
//! again; it follows before the next one dies. At the end every server must have what was acknowledged, once.
//!
//! With `--host` the agent dies with the server, and no connection is closed: see [`LostHost`]. The peer is
//! MySQL's Group Replication; its clients know all three servers.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::Bench;
use super::host::LostHost;
use super::report::{Aim, Report};
use super::side::all_caught_up;
use crate::bench::load::writers::{self, Book, Writers};
use crate::bench::peers::group::Group;
use crate::cluster::{Cluster, Flavor};
use plimsoll_driver::{Signal, send};

const OURS: &str = "ours";
const GROUP: &str = "Group Replication";
const WRITABLE: &str = "first write acknowledged after the death";
/// It takes half a minute each time.
const GROUP_KILLS: u32 = 5;
/// Far more than it takes.
pub(super) const SOON: Duration = Duration::from_secs(120);
/// `promote_pause`: who falls sooner after the last one is given up later, by intention.
pub(super) const PAUSE: Duration = Duration::from_secs(5);

/// Measures and compares.
///
/// # Errors
/// Nobody took over, or an old source did not come back.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    ours(bench, report).await?;
    if bench.flavor == Flavor::Mysql {
        group(bench, report).await?;
        report.compare(WRITABLE, OURS, GROUP, Aim::None)?;
    }
    let (median, late) =
        if bench.host { (Aim::None, 2000.0) } else { (Aim::AtMost(500.0), 1000.0) };
    report.hold(WRITABLE, OURS, median)?;
    report.hold_part(WRITABLE, OURS, ("p99", 0.99), Aim::AtMost(late))?;
    report.hold_part(WRITABLE, OURS, ("max", 1.0), Aim::None)?;
    Book::judge(report, OURS)
}

async fn ours(bench: Bench, report: &mut Report) -> Result<()> {
    let cluster = Cluster::start(bench.flavor, &["--routers", "1"]).await?;
    let writers = Writers::at_router(&cluster, report).await?;
    for run in 1..=bench.runs {
        let old = cluster.source()?;
        load(bench, &writers).await?;
        println!("{run} of {}: {} dies", bench.runs, old.name);
        let lost = die(bench, report, OURS, &writers, &[old.pid, old.agent.pid]).await?;
        let opened = Instant::now();
        cluster.successor(&old.name, SOON).await?;
        if let Some(lost) = lost {
            lost.end();
            cluster.restart(&format!("{}-agent", old.name)).await?;
        }
        cluster.restart(&old.name).await?;
        cluster.follows(&old.name, SOON).await?;
        tokio::time::sleep(PAUSE.saturating_sub(opened.elapsed())).await;
    }
    let book = writers.stop().await?;
    all_caught_up(&cluster).await?;
    book.check(report, OURS, &cluster.servers()?).await?;
    cluster.end().await?;
    Ok(())
}

async fn group(bench: Bench, report: &mut Report) -> Result<()> {
    let group = Group::start().await.context("Group Replication")?;
    writers::create(&group.primary().await?).await?;
    let writers = Writers::start(&group.addresses()?);
    let kills = bench.runs.min(GROUP_KILLS);
    for run in 1..=kills {
        load(bench, &writers).await?;
        let old = group.primary().await?;
        println!("{run} of {kills}: {} dies", old.name);
        let lost = die(bench, report, GROUP, &writers, &[old.pid]).await?;
        if let Some(lost) = lost {
            lost.end();
        }
        group.rejoin(&old.name).await?;
    }
    let book = writers.stop().await?;
    group.caught_up().await?;
    book.check(report, GROUP, &group.servers()?).await?;
    group.end().await
}

/// Returns when the clients have written for a while.
async fn load(bench: Bench, writers: &Writers) -> Result<()> {
    writers.write(true);
    writers.first_after(Instant::now(), SOON).await?;
    tokio::time::sleep(Duration::from_millis(bench.size(3000, 500))).await;
    Ok(())
}

/// The first of the processes is the server; the others die with it where the whole host does.
async fn die(
    bench: Bench,
    report: &mut Report,
    side: &'static str,
    writers: &Writers,
    pids: &[u32],
) -> Result<Option<LostHost>> {
    let began = Instant::now();
    let lost = if bench.host {
        Some(LostHost::lose(pids)?)
    } else {
        send(pids[0], Signal::Kill)?;
        None
    };
    let first = writers.first_after(Instant::now(), SOON).await?;
    report.add(side, WRITABLE, "ms", (first - began).as_secs_f64() * 1e3);
    writers.write(false);
    Ok(lost)
}
