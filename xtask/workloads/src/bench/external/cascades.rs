//! `cascades`: Debezium's format to Kafka with and without the cascade index, and its memory for many child rows.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::kafka::Broker;
use super::{PRIVILEGES, create_account, feed};
use crate::bench::Bench;
use crate::bench::job::Job;
use crate::bench::load::sysbench::SCHEMA;
use crate::bench::report::{Aim, Report};
use crate::cluster::{Cluster, Server};
use crate::session::Session;

const PLAIN: &str = "without a foreign key";
const KEYS: &str = "ON DELETE CASCADE";
const ROWS: &str = "ON DELETE SET NULL";
/// Each side's table, and what follows its columns.
const SIDES: [(&str, &str, &str); 3] = [
    (PLAIN, "plain", ""),
    (KEYS, "deleted", ", FOREIGN KEY (parent) REFERENCES parents (id) ON DELETE CASCADE"),
    (ROWS, "updated", ", FOREIGN KEY (parent) REFERENCES parents (id) ON DELETE SET NULL"),
];
const FEW: &str = "a tenth of the child rows";
const MANY: &str = "all child rows";
const RATE: &str = "backlog to Kafka";
const MEMORY: &str = "peak memory, reading the index";
const CHILDREN_EACH: u64 = 10;

/// Measures. The server must be MariaDB.
///
/// # Errors
/// A side fails, or lacks changes.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    let options = [&bench.server_options()[..], &["--replicas", "0", "--bare"]].concat();
    let cluster = Cluster::start(bench.flavor, &options).await?;
    let source = cluster.source()?;
    report.server_version(Cluster::text(&source, "SELECT VERSION()").await?);
    let reader = create_account(&source, "reader", PRIVILEGES).await?;
    let (many, mut session) = (bench.size(10_000_000, 20_000), Session::open(&source).await?);
    session.run(&format!("CREATE DATABASE IF NOT EXISTS {SCHEMA}")).await?;
    session.run(&format!("USE {SCHEMA}")).await?;
    session
        .run(&format!(
            "CREATE TABLE parents (id INT PRIMARY KEY) SELECT seq AS id FROM seq_0_to_{}",
            many / CHILDREN_EACH
        ))
        .await?;
    for (_, table, key) in SIDES {
        session.run(&format!("CREATE TABLE {table} (id INT PRIMARY KEY, parent INT, n INT, note VARCHAR(100), KEY (parent){key})")).await?;
    }
    for run in 1..=bench.runs {
        println!("run {run} of {}", bench.runs);
        Box::pin(rates(bench, (&cluster, &reader), &mut session, report)).await?;
    }
    let mut filled = 0;
    for (side, rows) in [(FEW, many / 10), (MANY, many)] {
        while filled < rows {
            let count = (rows - filled).min(100_000);
            insert(&mut session, "deleted", filled, count).await?;
            filled += count;
        }
        let tables = format!("--tables={SCHEMA}.deleted");
        let mut job =
            feed::tail_job(&cluster, &reader, &format!("m{rows}"), &[&tables, "--format=debezium"]);
        report.add(
            side,
            "reading the index",
            "rows/s",
            rows as f64 / started(&mut job).await?.as_secs_f64(),
        );
        report.add(side, MEMORY, "MiB", job.peak_memory()?);
        job.stop().await?;
    }
    report.compare(RATE, KEYS, PLAIN, Aim::AtLeast(0.5))?;
    report.compare(RATE, ROWS, PLAIN, Aim::AtLeast(0.5))?;
    report.compare(MEMORY, MANY, FEW, Aim::AtMost(1.2))?;
    cluster.end().await
}

async fn insert(session: &mut Session, table: &str, first: u64, count: u64) -> Result<()> {
    let last = first + count - 1;
    session.run(&format!(
        "INSERT INTO {table} SELECT seq, seq DIV {CHILDREN_EACH}, 0, REPEAT(MD5(seq), 3) FROM seq_{first}_to_{last}"
    )).await
}

/// A first run says that it follows the source once it has its index.
async fn started(job: &mut Job) -> Result<Duration> {
    let began = job.start()?;
    while !job.errors().contains("following") {
        job.check_running()?;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(began.elapsed())
}

/// Inserts, updates and deletes, 100 in each transaction. Leaves the tables empty.
async fn rates(
    bench: Bench,
    (cluster, reader): (&Cluster, &Server),
    session: &mut Session,
    report: &mut Report,
) -> Result<()> {
    let rows = bench.size(300_000, 2000);
    for (side, table, _) in SIDES {
        let broker = Broker::start(std::iter::once(format!("{SCHEMA}.{table}")))?;
        let (tables, url) = (format!("--tables={SCHEMA}.{table}"), broker.url());
        let options = [&*tables, "--until=now", "--format=debezium", "--to", &url];
        let mut job = feed::tail_job(cluster, reader, table, &options);
        job.run().await?;
        for first in (0..rows).step_by(100) {
            insert(session, table, first, 100).await?;
        }
        for verb in [format!("UPDATE {table} SET n = 1"), format!("DELETE FROM {table}")] {
            for first in (0..rows).step_by(100) {
                session.run(&format!("{verb} WHERE id BETWEEN {first} AND {first} + 99")).await?;
            }
        }
        let time = job.run().await?;
        // A delete has a tombstone too.
        let messages = broker.count()?;
        ensure!(messages as u64 == 4 * rows, "{side}: {messages} messages for {rows} rows");
        report.add(side, RATE, "changes/s", 3.0 * rows as f64 / time.as_secs_f64());
        std::fs::remove_dir_all(cluster.home().join(table))?;
    }
    Ok(())
}
