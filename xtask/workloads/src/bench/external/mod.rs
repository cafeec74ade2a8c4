//! `external`: `plimsoll mirror` against a cluster's PostgreSQL replica, and `plimsoll tail --source` against Debezium.

pub mod cascades;
mod debezium;
pub mod destinations;
mod feed;
pub mod first_copy;
mod kafka;
mod mirror;
mod webhook;

use std::path::Path;

use anyhow::{Result, ensure};

use super::Bench;
use super::postgres::stream::{self, Backlog};
use super::postgres::{self, Expected, copy};
use super::report::{Aim, Report};
use super::seed::{self, ROW_BYTES, TABLES};
use crate::cluster::{Cluster, Flavor, Server};

const MIRROR: &str = "mirror";
const REPLICA: &str = "a cluster's replica";
const TAIL: &str = "tail --source";
const DEBEZIUM: &str = "Debezium";
pub const PRIVILEGES: &str = "SELECT, REPLICATION SLAVE, REPLICATION CLIENT";

/// Measures, with `megabytes` of rows for the copy.
///
/// # Errors
/// A side fails, or lacks rows or changes.
pub async fn run(bench: Bench, megabytes: u64, report: &mut Report) -> Result<()> {
    // The jars have no connector for MariaDB.
    let jars =
        (bench.flavor == Flavor::Mysql).then(xtask::servers::drivers::debezium).transpose()?;
    let rows = (megabytes * 1_000_000 / ROW_BYTES / TABLES).max(10);
    for run in 1..=bench.runs {
        println!("run {run} of {}", bench.runs);
        Box::pin(in_cluster(bench, rows, report)).await?;
        Box::pin(external(bench, rows, jars.as_deref(), report)).await?;
    }
    for what in [copy::RATE, stream::RATE] {
        report.compare(what, MIRROR, REPLICA, Aim::AtLeast(0.9))?;
    }
    report.compare(mirror::DDL_COST, mirror::MANY_TABLES, mirror::FEW_TABLES, Aim::AtMost(1.2))?;
    report.hold(feed::FIRST_CHANGE, TAIL, Aim::AtMost(2.0))?;
    if jars.is_some() {
        report.compare(feed::RATE, TAIL, DEBEZIUM, Aim::AtLeast(20.0))?;
        report.compare(feed::RUNNING_RATE, TAIL, DEBEZIUM, Aim::None)?;
    }
    report.hold(feed::MEMORY, TAIL, Aim::AtMost(64.0))
}

async fn in_cluster(bench: Bench, rows: u64, report: &mut Report) -> Result<()> {
    let cluster = postgres::start(bench, &["--replicas", "0", "--witnesses", "1"], report).await?;
    let expected = Box::pin(fill(bench, &cluster, rows)).await?;
    let target = Box::pin(mirror::replica_copy(&cluster, &expected, report)).await?;
    let backlog = Box::pin(write_backlog(bench, &cluster)).await?;
    Box::pin(mirror::replica_catch_up(&cluster, &backlog, &target, report)).await?;
    cluster.end().await
}

/// No agent manages this source. The three readers take turns on one backlog.
async fn external(bench: Bench, rows: u64, jars: Option<&Path>, report: &mut Report) -> Result<()> {
    let cluster = postgres::start(bench, &["--replicas", "0", "--bare"], report).await?;
    let expected = Box::pin(fill(bench, &cluster, rows)).await?;
    let source = cluster.source()?;
    let reader = create_account(&source, "reader", PRIVILEGES).await?;

    let mut debezium = None;
    if let Some(jars) = jars {
        let job = debezium.insert(Box::pin(debezium::job(&cluster, jars)).await?);
        Box::pin(feed::first_change(DEBEZIUM, job, &source, report)).await?;
    }
    let mut tail = feed::tail_job(&cluster, &reader, "tail", &[]);
    Box::pin(feed::first_change(TAIL, &mut tail, &source, report)).await?;
    let (mut job, target) = Box::pin(mirror::copy(&cluster, &reader, &expected, report)).await?;

    let backlog = Box::pin(write_backlog(bench, &cluster)).await?;
    Box::pin(mirror::catch_up(&mut job, &backlog, &target, report)).await?;
    // Otherwise autovacuum would work on it during the next turns.
    postgres::empty(&cluster, &target.database).await?;
    let ours = Box::pin(feed::backlog(TAIL, &mut tail, report)).await?;
    // Up to four each: an update that changes nothing is not logged.
    let transactions = backlog.transactions;
    ensure!(
        u64::from(ours) > 3 * transactions,
        "of {transactions} transactions, {TAIL} has printed {ours} changes"
    );
    if let Some(job) = &mut debezium {
        let theirs = Box::pin(feed::backlog(DEBEZIUM, job, report)).await?;
        ensure!(ours == theirs, "{TAIL} has printed {ours} changes, and {DEBEZIUM} {theirs}");
    }
    Box::pin(mirror::ddl(bench, &cluster, &reader, report)).await?;
    cluster.end().await
}

/// The tables of both parts of `bench postgres`.
async fn fill(bench: Bench, cluster: &Cluster, rows: u64) -> Result<Expected> {
    let source = cluster.source()?;
    println!("generating {TABLES} tables of {rows} rows");
    seed::generate(&source, rows).await?;
    stream::create_tables(bench, &source).await?;
    feed::create_table(&source).await?;
    let seeded = (0..TABLES).map(|table| format!("{}.t{table}", seed::SCHEMA));
    Expected::read(cluster, seeded.chain(stream::tables())).await
}

async fn write_backlog(bench: Bench, cluster: &Cluster) -> Result<Backlog<'_>> {
    let backlog = Backlog::write(bench, cluster, 1, bench.size(40_000, 500)).await?;
    postgres::prepare(cluster, &[]).await?;
    Ok(backlog)
}

/// Returns `source` with the new account's login.
pub async fn create_account(source: &Server, user: &str, privileges: &str) -> Result<Server> {
    let password = "a-password";
    Cluster::run(source, &format!("CREATE USER {user} IDENTIFIED BY '{password}'")).await?;
    Cluster::run(source, &format!("GRANT {privileges} ON *.* TO {user}")).await?;
    Ok(Server { user: user.to_owned(), password: password.to_owned(), ..source.clone() })
}
