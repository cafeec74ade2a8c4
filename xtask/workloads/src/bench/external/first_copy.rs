//! `mirror`: its first copy against pgloader's, and that of many small tables.

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;

use super::{MIRROR, PRIVILEGES, create_account, mirror};
use crate::bench::Bench;
use crate::bench::postgres::copy::{PGLOADER, RATE, pgloader};
use crate::bench::postgres::{self, Expected, PEER};
use crate::bench::report::{Aim, Report};
use crate::bench::seed::{self, ROW_BYTES, SCHEMA, TABLES};
use crate::cluster::{Cluster, Flavor, Server};
use crate::postgres::{connect, number};

const SMALL: &str = "first copy of 2,000 small tables";
const SMALL_ROWS: u32 = 10;
/// A third of the 27.5 s that it once took on two cores.
const SMALL_SECONDS: f64 = 9.0;

/// Measures, with `megabytes` of rows for the copy.
///
/// # Errors
/// A side fails, or lacks rows.
pub async fn run(bench: Bench, megabytes: u64, report: &mut Report) -> Result<()> {
    ensure!(
        bench.flavor == Flavor::Mariadb,
        "pgloader cannot log in to MySQL 9: leave --server away"
    );
    xtask::servers::install_packages(&[PGLOADER])?;
    let rows = (megabytes * 1_000_000 / ROW_BYTES / TABLES).max(10);
    for run in 1..=bench.runs {
        println!("run {run} of {}", bench.runs);
        let cluster = postgres::start(bench, &["--replicas", "0", "--bare"], report).await?;
        let source = cluster.source()?;
        let reader = create_account(&source, "reader", PRIVILEGES).await?;
        seed::generate(&source, rows).await?;
        let tables = (0..TABLES).map(|table| format!("{SCHEMA}.t{table}"));
        let expected = Expected::read(&cluster, tables).await?;
        Box::pin(mirror::copy(&cluster, &reader, &expected, report)).await?;
        let (target, seconds) = pgloader(&cluster).await?;
        expected.check(PGLOADER, &target).await?;
        report.add(PGLOADER, RATE, "rows/s", expected.rows()? / seconds);
        postgres::empty(&cluster, PEER).await?;
        Box::pin(small_tables(bench, &cluster, &reader, report)).await?;
        cluster.end().await?;
    }
    report.compare(RATE, MIRROR, PGLOADER, Aim::AtLeast(4.0))?;
    report.hold(SMALL, MIRROR, Aim::AtMost(SMALL_SECONDS))
}

async fn small_tables(
    bench: Bench,
    cluster: &Cluster,
    reader: &Server,
    report: &mut Report,
) -> Result<()> {
    let (mut conn, tables) = (Cluster::connect(&cluster.source()?).await?, bench.size(2000, 20));
    conn.query_drop("SET sql_log_bin=0; CREATE DATABASE small; USE small").await?;
    for table in 0..tables {
        conn.query_drop(format!(
            "CREATE TABLE t{table} (id INT PRIMARY KEY, note VARCHAR(40)) \
             SELECT seq AS id, MD5(seq) AS note FROM seq_1_to_{SMALL_ROWS}"
        ))
        .await?;
    }
    conn.disconnect().await?;
    let (mut job, target, seconds) = mirror::start(cluster, reader, "small").await?;
    job.stop().await?;
    let client = connect(&target).await?;
    for table in 0..tables {
        let found = number(&client, &format!("SELECT count(*) FROM small.t{table}")).await?;
        ensure!(found == u64::from(SMALL_ROWS), "small.t{table} has {found} rows");
    }
    report.add(MIRROR, SMALL, "s", seconds);
    // The cluster has too little time at its end to delete so many files.
    drop(client);
    postgres::empty(cluster, PEER).await?;
    Cluster::run(&cluster.source()?, "SET sql_log_bin=0; DROP DATABASE small").await
}
