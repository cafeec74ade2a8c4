//! Changes as JSON lines, from `plimsoll tail --source` or Debezium: the first change, and a backlog.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tokio::time::{sleep, timeout};

use crate::bench::job::{Job, plimsoll};
use crate::bench::load::sysbench::SCHEMA;
use crate::bench::report::Report;
use crate::bench::side::CATCH_UP_MAX;
use crate::cluster::{Cluster, Server};
use crate::session::Session;

pub const FIRST_CHANGE: &str = "start to first change";
pub const RATE: &str = "JSON backlog, from the start";
pub const RUNNING_RATE: &str = "JSON backlog, from its first change";
pub const MEMORY: &str = "peak memory, JSON backlog";
const START_MAX: Duration = Duration::from_secs(120);
/// How long a reader runs on after its first change, so that it stores its position.
const SAVE_POSITION: Duration = Duration::from_secs(2);

/// `name` is that of its state directory.
pub fn tail_job(cluster: &Cluster, reader: &Server, name: &str, options: &[&str]) -> Job {
    let Server { user, host, port, .. } = reader;
    let mut command = plimsoll("tail", &cluster.home().join(name), reader);
    command.arg("--source").arg(format!("mysql://{user}@{host}:{port}/{SCHEMA}")).args(options);
    Job::new(cluster, name, command)
}

/// The table of the steady writer.
pub async fn create_table(source: &Server) -> Result<()> {
    let create = format!("CREATE TABLE {SCHEMA}.ticks (id INT AUTO_INCREMENT PRIMARY KEY)");
    Cluster::run(source, &create).await
}

/// The job's first run, beside a steady writer. Leaves it stopped.
pub async fn first_change(
    side: &'static str,
    job: &mut Job,
    source: &Server,
    report: &mut Report,
) -> Result<()> {
    let read = tokio::select! {
        Err(error) = Box::pin(write_ticks(source)) => return Err(error),
        read = timeout(START_MAX, read_ticks(job)) => read,
    };
    let first = read.with_context(|| format!("{side} prints no change: {}", job.errors()))??;
    report.add(side, FIRST_CHANGE, "s", first.as_secs_f64());
    job.stop().await
}

/// Commits until it fails.
async fn write_ticks(source: &Server) -> Result<()> {
    let mut session = Session::open(source).await?;
    loop {
        session.run(&format!("INSERT INTO {SCHEMA}.ticks VALUES (NULL)")).await?;
        sleep(Duration::from_millis(10)).await;
    }
}

/// Starts the job, and returns the time until its first change.
async fn read_ticks(job: &mut Job) -> Result<Duration> {
    let began = job.start()?;
    while !job.line().await?.contains(r#""ticks""#) {}
    let first = began.elapsed();
    while began.elapsed() < first + SAVE_POSITION {
        job.line().await?;
    }
    Ok(first)
}

/// Runs the job until it has printed the backlog. Returns the number of changes in sysbench's tables.
pub async fn backlog(side: &'static str, job: &mut Job, report: &mut Report) -> Result<u32> {
    let began = job.start()?;
    let read = timeout(CATCH_UP_MAX, read_backlog(job)).await;
    let (changes, first) =
        read.with_context(|| format!("{side} does not catch up: {}", job.errors()))??;
    for (what, time) in [(RATE, began.elapsed()), (RUNNING_RATE, first.elapsed())] {
        report.add(side, what, "changes/s", f64::from(changes) / time.as_secs_f64());
    }
    report.add(side, MEMORY, "MiB", job.peak_memory()?);
    job.stop().await?;
    Ok(changes)
}

/// Counts the rows of sysbench's tables, and notes when the first came. Parsing would take the job's processor time.
async fn read_backlog(job: &mut Job) -> Result<(u32, Instant)> {
    let (mut changes, mut first) = (0, None);
    loop {
        let line = job.line().await?;
        if line.contains(r#""pad":"#) {
            changes += 1;
            first = first.or_else(|| Some(Instant::now()));
        } else if line.contains(r#""backlogs""#) {
            return Ok((changes, first.context("the backlog was skipped")?));
        }
    }
}
