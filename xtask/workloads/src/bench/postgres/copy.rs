//! The initial copy into an empty database, against pgloader.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use plimsoll_driver::Signal;
use plimsoll_driver::ready::Postgres;
use tokio::process::Command;

use super::{AGENT, Expected, OURS, PEER, REPLICA, SAME_MEMORY, TENTH};
use crate::bench::Bench;
use crate::bench::ours::peak_memory;
use crate::bench::report::{Aim, Report};
use crate::bench::seed::{ROW_BYTES, SCHEMA, TABLES, generate};
use crate::cluster::Cluster;

pub const PGLOADER: &str = "pgloader";
pub const RATE: &str = "initial copy";
pub const MEMORY: &str = "peak memory, initial copy";
/// The fastest of five settings, which differed little.
const PGLOADER_OPTIONS: &str = "workers = 8, concurrency = 2, multiple readers per thread, \
    rows per range = 20000, prefetch rows = 10000";

pub async fn run(bench: Bench, megabytes: u64, peers: bool, report: &mut Report) -> Result<()> {
    let rows = (megabytes * 1_000_000 / ROW_BYTES / TABLES).max(10);
    let sides: &[&str] = if peers { &[OURS, PGLOADER] } else { &[OURS] };
    for (rows, sides) in [(rows / 10, &[TENTH][..]), (rows, sides)] {
        let cluster = super::start(bench, &["--replicas", "0", "--witnesses", "1"], report).await?;
        println!("generating {TABLES} tables of {rows} rows");
        generate(&cluster.source()?, rows).await?;
        let tables = (0..TABLES).map(|table| format!("{SCHEMA}.t{table}"));
        let expected = Expected::read(&cluster, tables).await?;
        for side in (0..bench.runs).flat_map(|_| sides) {
            let (target, seconds) = match *side {
                PGLOADER => pgloader(&cluster).await?,
                _ => ours(&cluster, side, report).await?,
            };
            expected.check(side, &target).await?;
            report.add(side, RATE, "rows/s", (rows * TABLES) as f64 / seconds);
            // Otherwise autovacuum would work on it during the next side's turn.
            super::empty(&cluster, &target.database).await?;
        }
        cluster.end().await?;
    }
    if peers {
        report.compare(RATE, OURS, PGLOADER, Aim::AtLeast(2.0))?;
    }
    report.compare(MEMORY, OURS, TENTH, Aim::AtMost(SAME_MEMORY))
}

/// From the agent's start until it honors a token.
pub async fn ours(
    cluster: &Cluster,
    side: &'static str,
    report: &mut Report,
) -> Result<(Postgres, f64)> {
    let replica = cluster.postgres(REPLICA)?;
    if plimsoll_driver::exists(replica.agent.pid) {
        cluster.signal(AGENT, Signal::Kill).await?;
    }
    super::empty(cluster, &replica.database).await?;
    let token = Cluster::token(&cluster.source()?).await?;
    let began = Instant::now();
    cluster.restart(AGENT).await?;
    super::applied(cluster, &token).await?;
    let seconds = began.elapsed().as_secs_f64();
    report.add(side, MEMORY, "MiB", peak_memory(cluster.pid_of(AGENT)?)?);
    cluster.signal(AGENT, Signal::Kill).await?;
    Ok((super::owner(cluster, &replica.database)?, seconds))
}

/// From its start until it exits.
pub async fn pgloader(cluster: &Cluster) -> Result<(Postgres, f64)> {
    super::empty(cluster, PEER).await?;
    let (from, to) = (cluster.source()?, super::owner(cluster, PEER)?);
    let script = format!(
        "LOAD DATABASE FROM mysql://{}:{}@{}:{}/{SCHEMA} INTO postgresql://{}:{}@{}:{}/{PEER} \
         WITH {PGLOADER_OPTIONS};\n",
        from.user, from.password, from.host, from.port, to.user, to.password, to.host, to.port
    );
    let file = cluster.home().join("copy.load");
    std::fs::write(&file, script)?;
    let mut command = Command::new(PGLOADER);
    command.arg("--root-dir").arg(cluster.home().join(PGLOADER)).arg(file).kill_on_drop(true);
    let began = Instant::now();
    let done = command.output().await.context("start pgloader")?;
    let seconds = began.elapsed().as_secs_f64();
    let output = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    // It exits with 0 after most errors.
    ensure!(done.status.success() && !output.contains(" ERROR "), "pgloader: {output}");
    Ok((to, seconds))
}
