//! The initial copy to PostgreSQL and the catch-up, by `plimsoll mirror` and by a cluster's replica; the cost of DDL.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use plimsoll_driver::Signal;
use plimsoll_driver::ready::Postgres;

use super::{MIRROR, REPLICA};
use crate::bench::Bench;
use crate::bench::job::{Job, plimsoll};
use crate::bench::postgres::copy::{self, MEMORY, RATE};
use crate::bench::postgres::stream::Backlog;
use crate::bench::postgres::{self, AGENT, Expected, PEER};
use crate::bench::report::Report;
use crate::bench::side::CATCH_UP_MAX;
use crate::cluster::{Cluster, Server};
use crate::postgres::connect;

pub const DDL_COST: &str = "processor time for one DDL statement";
pub const FEW_TABLES: &str = "mirror, 10 tables";
pub const MANY_TABLES: &str = "mirror, 2,000 tables";

/// Mirrors `database`, or with "" all, into an empty target. Returns once it applies changes, with the seconds until then.
pub async fn start(
    cluster: &Cluster,
    reader: &Server,
    database: &str,
) -> Result<(Job, Postgres, f64)> {
    postgres::empty(cluster, PEER).await?;
    let (to, name) = (postgres::owner(cluster, PEER)?, format!("mirror{database}"));
    let mut command = plimsoll("mirror", &cluster.home().join(&name), reader);
    command.arg(format!("mysql://{}@{}:{}/{database}", reader.user, reader.host, reader.port));
    command.arg(format!("postgres://{}@{}:{}/{PEER}", to.user, to.host, to.port));
    command.env("PGPASSWORD", &to.password);
    let mut job = Job::new(cluster, &name, command);
    let began = job.start()?;
    while !job.errors().contains("applying changes") {
        job.check_running()?;
        ensure!(began.elapsed() < CATCH_UP_MAX, "the copy does not end: {}", job.errors());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok((job, to, began.elapsed().as_secs_f64()))
}

/// From the start of `mirror` until it reports that it applies changes. Returns it stopped, and its target.
pub async fn copy(
    cluster: &Cluster,
    reader: &Server,
    expected: &Expected,
    report: &mut Report,
) -> Result<(Job, Postgres)> {
    let (mut job, to, seconds) = start(cluster, reader, "").await?;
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

/// The same statements in a small and a large database. They wait in the binlog, so that no idle time counts.
pub async fn ddl(
    bench: Bench,
    cluster: &Cluster,
    reader: &Server,
    report: &mut Report,
) -> Result<()> {
    let (mut conn, rounds) = (Cluster::connect(&cluster.source()?).await?, bench.size(100_u32, 10));
    for (side, tables) in [(FEW_TABLES, 10), (MANY_TABLES, bench.size(2000, 50))] {
        let database = format!("ddl{tables}");
        conn.query_drop(format!("CREATE DATABASE {database}")).await?;
        conn.query_drop(format!("USE {database}")).await?;
        for table in 0..tables {
            conn.query_drop(format!("CREATE TABLE t{table} (id INT PRIMARY KEY, a INT)")).await?;
        }
        let (mut job, to, _) = start(cluster, reader, &database).await?;
        let (client, used) = (connect(&to).await?, job.processor()?);
        let statements = [
            "CREATE TABLE fresh (id INT PRIMARY KEY)",
            "ALTER TABLE fresh ADD a INT",
            "RENAME TABLE fresh TO former",
            "DROP TABLE former",
        ];
        job.signal(Signal::Stop)?;
        for statement in (0..rounds).flat_map(|_| statements) {
            conn.query_drop(statement).await?;
        }
        conn.query_drop("INSERT INTO t0 VALUES (1, 1)").await?;
        job.signal(Signal::Continue)?;
        let (query, began) = (format!("SELECT FROM {database}.t0"), Instant::now());
        while client.query_opt(query.as_str(), &[]).await?.is_none() {
            job.check_running()?;
            ensure!(began.elapsed() < CATCH_UP_MAX, "the DDL is not applied: {}", job.errors());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let ms = (job.processor()? - used).as_secs_f64() * 1000.0;
        report.add(side, DDL_COST, "ms", ms / f64::from(4 * rounds));
        job.stop().await?;
    }
    Ok(conn.disconnect().await?)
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
