//! The initial copy to PostgreSQL and the catch-up, by `plimsoll mirror` and by a cluster's replica.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use plimsoll_driver::ready::Postgres;

use super::{MIRROR, REPLICA};
use crate::bench::job::{Job, plimsoll};
use crate::bench::postgres::copy::{self, MEMORY, RATE};
use crate::bench::postgres::stream::Backlog;
use crate::bench::postgres::{self, AGENT, Expected, PEER};
use crate::bench::report::Report;
use crate::bench::side::CATCH_UP_MAX;
use crate::cluster::{Cluster, Server};

/// From the start of `mirror` until it reports that it applies changes. Returns it stopped, and its target.
pub async fn copy(
    cluster: &Cluster,
    reader: &Server,
    expected: &Expected,
    report: &mut Report,
) -> Result<(Job, Postgres)> {
    postgres::empty(cluster, PEER).await?;
    let to = postgres::owner(cluster, PEER)?;
    let mut command = plimsoll("mirror", &cluster.home().join("mirror"), reader);
    command.arg(format!("mysql://{}@{}:{}", reader.user, reader.host, reader.port));
    command.arg(format!("postgres://{}@{}:{}/{PEER}", to.user, to.host, to.port));
    command.env("PGPASSWORD", &to.password);
    let mut job = Job::new(cluster, "mirror", command);
    let began = job.start()?;
    while !job.errors().contains("applying changes") {
        job.check_running()?;
        ensure!(began.elapsed() < CATCH_UP_MAX, "the copy does not end: {}", job.errors());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let seconds = began.elapsed().as_secs_f64();
    report.add(MIRROR, MEMORY, "MiB", job.peak_memory()?);
    job.stop().await?;
    expected.check(MIRROR, &to).await?;
    report.add(MIRROR, RATE, "rows/s", expected.rows()? / seconds);
    Ok((job, to))
}

pub async fn catch_up(
    job: &mut Job,
    backlog: &Backlog<'_>,
    target: &Postgres,
    report: &mut Report,
) -> Result<()> {
    let began = job.start()?;
    backlog.timed(MIRROR, began, target, || job.check_running(), report).await?;
    job.stop().await
}

/// Leaves the replica's agent stopped, and returns its target.
pub async fn replica_copy(
    cluster: &Cluster,
    expected: &Expected,
    report: &mut Report,
) -> Result<Postgres> {
    let (target, seconds) = copy::ours(cluster, REPLICA, report).await?;
    expected.check(REPLICA, &target).await?;
    report.add(REPLICA, RATE, "rows/s", expected.rows()? / seconds);
    Ok(target)
}

pub async fn replica_catch_up(
    cluster: &Cluster,
    backlog: &Backlog<'_>,
    target: &Postgres,
    report: &mut Report,
) -> Result<()> {
    let began = Instant::now();
    cluster.restart(AGENT).await?;
    let pid = cluster.pid_of(AGENT)?;
    let running = || {
        ensure!(plimsoll_driver::exists(pid), "the agent has exited: {}", cluster.words(AGENT));
        Ok(())
    };
    backlog.timed(REPLICA, began, target, running, report).await
}
