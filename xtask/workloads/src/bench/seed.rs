//! `seed`: filling an empty replica from a source that takes writes, beside the usual dump tools.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use plimsoll_driver::Signal;
use tokio::process::Command;
use xtask::servers;

use super::Bench;
use super::ours::peak_memory;
use super::report::{Aim, Report};
use super::side::{ours_caught_up, same_rows};
use crate::cluster::{Cluster, Flavor, Server};

const OURS: &str = "ours";
const DUMP: &str = "mariadb-dump | mariadb";
const MYDUMPER: &str = "mydumper, myloader";
const RATE: &str = "copy rate";
const PAUSE: &str = "longest write";
const MEMORY: [&str; 2] = ["peak memory of the donor's agent", "peak memory of the target's agent"];
const TENTH: &str = "ours, a tenth of the data";

pub const SCHEMA: &str = "seeded";
pub const TABLES: u64 = 8;
/// Of a row as text: two numbers, and strings of 120 and 60 characters.
pub const ROW_BYTES: u64 = 200;
/// Rows that one statement generates.
const STEP: u64 = 100_000;
const WRITERS: u64 = 4;
/// Each writer's pause: together at most 200 transactions a second.
const THINK: Duration = Duration::from_millis(20);
/// Sessions of ours, and threads of mydumper and myloader.
const THREADS: &str = "4";

/// Measures with `megabytes` of rows.
///
/// # Errors
/// A side fails, or its copy is incomplete.
pub async fn run(bench: Bench, megabytes: u64, report: &mut Report) -> Result<()> {
    let peers: &[&str] = match bench.flavor {
        Flavor::Mariadb => &[DUMP, MYDUMPER],
        Flavor::Mysql => &[],
    };
    if !peers.is_empty() {
        servers::install_packages(&["mydumper"])?;
    }
    let rows = (megabytes * 1_000_000 / ROW_BYTES / TABLES).max(10);
    for (rows, runs, sides) in
        [(rows / 10, 1, vec![TENTH]), (rows, bench.runs, [&[OURS], peers].concat())]
    {
        let arguments =
            [&bench.server_options()[..], &["--replicas", "1", "--witnesses", "1"]].concat();
        let cluster = Cluster::start(bench.flavor, &arguments).await?;
        report.server_version(Cluster::text(&cluster.source()?, "SELECT VERSION()").await?);
        println!("generating {TABLES} tables of {rows} rows");
        generate(&cluster.source()?, rows).await?;
        for side in (0..runs).flat_map(|_| &sides) {
            Box::pin(measure(&cluster, side, rows, report)).await?;
        }
        cluster.end().await?;
    }
    for (peer, least) in peers.iter().zip([2.0, 1.0]) {
        report.compare(RATE, OURS, peer, Aim::AtLeast(least))?;
    }
    report.hold(PAUSE, OURS, Aim::AtMost(1000.0))?;
    for what in MEMORY {
        report.hold(what, OURS, Aim::AtMost(256.0))?;
        report.compare(what, OURS, TENTH, Aim::None)?;
    }
    Ok(())
}

/// Tables in the shape of sysbench's, outside the binlog: data that is older than the cluster.
pub async fn generate(source: &Server, rows: u64) -> Result<()> {
    let mut conn = Cluster::connect(source).await?;
    conn.query_drop(format!("SET sql_log_bin=0; CREATE DATABASE {SCHEMA}; USE {SCHEMA}")).await?;
    let digits =
        (0..10).map(|digit| format!("SELECT {digit} AS d")).collect::<Vec<_>>().join(" UNION ALL ");
    conn.query_drop(format!(
        "CREATE TEMPORARY TABLE numbers (n INT PRIMARY KEY) SELECT 1+a.d+10*b.d+100*c.d+1000*d.d+10000*e.d AS n \
         FROM ({digits}) a, ({digits}) b, ({digits}) c, ({digits}) d, ({digits}) e"
    ))
    .await?;
    for table in 0..TABLES {
        conn.query_drop(format!(
            "CREATE TABLE t{table} (id INT AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL, c CHAR(120) NOT NULL, \
             pad CHAR(60) NOT NULL)"
        ))
        .await?;
        for first in (0..rows.div_ceil(STEP)).map(|step| step * STEP) {
            conn.query_drop(format!(
                "INSERT INTO t{table} SELECT n+{first}, CRC32(n+{first}) % {rows}, LEFT(SHA2(n+{first}, 512), 120), \
                 LEFT(SHA2(n+{first}, 256), 60) FROM numbers WHERE n+{first} <= {rows} ORDER BY n"
            ))
            .await?;
        }
        conn.query_drop(format!("ALTER TABLE t{table} ADD KEY (k); ANALYZE TABLE t{table}"))
            .await?;
    }
    Ok(conn.disconnect().await?)
}

async fn measure(
    cluster: &Cluster,
    side: &'static str,
    rows: u64,
    report: &mut Report,
) -> Result<()> {
    let ours = side == OURS || side == TENTH;
    let (source, target) = (cluster.server("s1")?, cluster.server("s2")?);
    if plimsoll_driver::exists(target.agent.pid) {
        cluster.signal("s2-agent", Signal::Kill).await?;
    }
    Cluster::run(&target, &format!("SET sql_log_bin=0; DROP DATABASE IF EXISTS {SCHEMA}")).await?;
    if ours {
        // New processes, whose peak memory is this run's.
        cluster.restart("s1-agent").await?;
        cluster.restart("s2-agent").await?;
        Cluster::run(&source, &format!("UPDATE {SCHEMA}.t0 SET k=k+1 WHERE id=1")).await?;
        let log_caught_up = async || {
            let members = cluster.status().await?["members"].take();
            let flushed = |at: usize| {
                members[at]["flushed_lsn"].as_u64().filter(|_| members[at]["live"] == true)
            };
            ensure!(members[0]["serving"] == true && flushed(1) >= flushed(0), "{members}");
            Ok(())
        };
        plimsoll_driver::wait::until(
            "the target's log catches up",
            Duration::from_secs(60),
            log_caught_up,
        )
        .await?;
    }
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(write(source.clone(), writer, rows, stopped.clone()));
    }
    let began = Instant::now();
    match side {
        DUMP => dump_and_load(&source, &target).await?,
        MYDUMPER => mydumper(cluster, &source, &target).await?,
        _ => drop(
            cluster
                .subcommand(&["member", "rebuild", "s2", "--yes", "--parallel", THREADS])
                .await?,
        ),
    }
    let seconds = began.elapsed().as_secs_f64();
    stop.send_replace(true);
    let longest =
        writers.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.into_iter().max();
    report.add(side, "time", "s", seconds);
    report.add(side, RATE, "MB/s", (rows * TABLES * ROW_BYTES) as f64 / 1e6 / seconds);
    report.add(side, PAUSE, "ms", longest.unwrap_or_default().as_secs_f64() * 1e3);
    if ours {
        for (what, name) in MEMORY.into_iter().zip(["s1", "s2"]) {
            report.add(side, what, "MiB", peak_memory(cluster.server(name)?.agent.pid)?);
        }
        ours_caught_up(&source, &target).await?;
        return same_rows(&source, &target, SCHEMA).await;
    }
    for table in 0..TABLES {
        let copied =
            Cluster::number(&target, &format!("SELECT COUNT(*) FROM {SCHEMA}.t{table}")).await?;
        ensure!(copied == rows, "{side} has copied {copied} of the {rows} rows of t{table}");
    }
    Ok(())
}

/// Updates rows all over the tables until stopped. Returns the longest time that one update took.
async fn write(
    source: Server,
    writer: u64,
    rows: u64,
    stopped: tokio::sync::watch::Receiver<bool>,
) -> Result<Duration> {
    let (mut conn, mut longest) = (Cluster::connect(&source).await?, Duration::ZERO);
    for count in (writer..).step_by(WRITERS as usize).take_while(|_| !*stopped.borrow()) {
        let (table, id, began) = (count % TABLES, count * 7919 % rows + 1, Instant::now());
        conn.query_drop(format!("UPDATE {SCHEMA}.t{table} SET k=k+1 WHERE id={id}")).await?;
        longest = longest.max(began.elapsed());
        tokio::time::sleep(THINK).await;
    }
    conn.disconnect().await?;
    Ok(longest)
}

fn client(program: &str, server: &Server) -> Command {
    let Server { host, port, user, password, .. } = server;
    let mut command = Command::new(program);
    command.args([format!("--host={host}"), format!("--port={port}"), format!("--user={user}")]);
    command.arg(format!("--password={password}")).kill_on_drop(true);
    command
}

async fn succeeds(command: &mut Command, name: &str) -> Result<()> {
    let status = command.status().await.with_context(|| format!("start {name}"))?;
    ensure!(status.success(), "{name}: {status}");
    Ok(())
}

async fn dump_and_load(source: &Server, target: &Server) -> Result<()> {
    let mut dump = client("mariadb-dump", source);
    dump.args(["--single-transaction", "--master-data=2", "--databases", SCHEMA])
        .stdout(Stdio::piped());
    let mut dump = dump.spawn().context("start mariadb-dump")?;
    let pipe: Stdio = dump.stdout.take().context("no pipe")?.try_into()?;
    succeeds(
        client("mariadb", target).arg("--init-command=SET sql_log_bin=0").stdin(pipe),
        "mariadb",
    )
    .await?;
    ensure!(dump.wait().await?.success(), "mariadb-dump has failed");
    Ok(())
}

async fn mydumper(cluster: &Cluster, source: &Server, target: &Server) -> Result<()> {
    let files = cluster.home().join("mydumper");
    let mut dump = client("mydumper", source);
    dump.args([
        "--database",
        SCHEMA,
        "--threads",
        THREADS,
        "--trx-consistency-only",
        "--outputdir",
    ])
    .arg(&files);
    succeeds(&mut dump, "mydumper").await?;
    succeeds(
        client("myloader", target).args(["--threads", THREADS, "--directory"]).arg(&files),
        "myloader",
    )
    .await?;
    Ok(std::fs::remove_dir_all(files)?)
}
