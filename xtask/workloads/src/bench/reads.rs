//! `reads`: what freshness costs.
//!
//! A client reads at a replica what it has just written: through our router, and on native replicas by
//! waiting for the write's GTID. Then 16 clients of the router read with each level while everything is
//! fresh: time, what all processes of the cluster use of the processor, and what the source is asked.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::Bench;
use super::report::{Aim, Report};
use super::side::{Running, Side};
use crate::bench::load::clients::{ROW_BYTES, ROWS, Way, fill, point_time, points};
use crate::cluster::{Cluster, Flavor, Server};

const OURS: &str = "ours";
const NATIVE: &str = "native, waiting for the GTID";
const EVENTUAL: &str = "eventual";
const SESSION: &str = "session";
const STRONG: &str = "strong";
const CLIENTS: usize = 16;
/// Threads of the native applier, as in `apply` and `lag`.
const WORKERS: u32 = 4;

const AFTER: &str = "own write at a replica, after its COMMIT";
const WHOLE: &str = "the write and that read";
const CPU: &str = "processor for a read, whole cluster";
const ASKED: &str = "SELECTs at the source for a read";

/// Reading one's own write with quorum durability against the native wait, at p50.
const OWN_WRITE_AIM: Aim = Aim::AtMost(1.0);
/// CPU of a strong read against a session read.
const STRONG_AIM: Aim = Aim::AtMost(1.5);

/// Measures and compares.
///
/// # Errors
/// A side could not be measured, or gave an old answer.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    let during = Duration::from_millis(bench.size(5000, 400));
    for run in 1..=bench.runs {
        println!("run {run} of {}", bench.runs);
        let cluster = start_ours(bench, report).await?;
        own_writes(&cluster, during, report).await?;
        levels(&cluster, &[EVENTUAL, SESSION, STRONG], during, report).await?;
        cluster.end().await?;
        let native = start_native(bench).await?;
        native_writes(bench, &native, during, report).await?;
        native.waited().await?;
        native.end().await?;
    }
    for (part, aim) in [("p50", OWN_WRITE_AIM), ("p99", Aim::None)] {
        report.compare(&format!("{AFTER}, {part}"), OURS, NATIVE, aim)?;
        report.compare(&format!("{WHOLE}, {part}"), OURS, NATIVE, Aim::None)?;
    }
    let median = point_time(CLIENTS, "p50");
    report.compare(&median, SESSION, EVENTUAL, Aim::AtMost(1.05))?;
    report.compare(&median, STRONG, SESSION, Aim::None)?;
    report.compare(CPU, STRONG, SESSION, STRONG_AIM)?;
    report.hold(ASKED, STRONG, Aim::AtMost(0.01))?;
    Box::pin(super::header::run(bench, report)).await
}

/// Only the ratios that matter most. Both clusters start once, and take turns.
///
/// # Errors
/// As [`run`].
pub async fn targets(bench: Bench, report: &mut Report) -> Result<()> {
    let during = Duration::from_millis(bench.size(3000, 400));
    let cluster = start_ours(bench, report).await?;
    let native = start_native(bench).await?;
    for run in 1..=bench.runs {
        println!("run {run} of {}", bench.runs);
        own_writes(&cluster, during, report).await?;
        native_writes(bench, &native, during, report).await?;
        levels(&cluster, &[SESSION, STRONG], during, report).await?;
    }
    native.waited().await?;
    native.end().await?;
    cluster.end().await?;
    report.compare(&format!("{AFTER}, p50"), OURS, NATIVE, OWN_WRITE_AIM)?;
    report.compare(CPU, STRONG, SESSION, STRONG_AIM)?;
    Box::pin(super::header::run(bench, report)).await
}

async fn start_ours(bench: Bench, report: &mut Report) -> Result<Cluster> {
    let mut arguments = bench.server_options();
    arguments.extend(["--routers", "1", "--durability", "quorum"]);
    let cluster = Cluster::start(bench.flavor, &arguments).await?;
    let source = cluster.source()?;
    report.server_version(Cluster::text(&source, "SELECT VERSION()").await?);
    fill(&source).await?;
    let token = Cluster::token(&source).await?;
    for server in cluster.servers()?.iter().filter(|server| server.role == "replica") {
        Cluster::applied(server, &token, Duration::from_secs(60)).await?;
    }
    Ok(cluster)
}

async fn own_writes(cluster: &Cluster, during: Duration, report: &mut Report) -> Result<()> {
    let source = cluster.source()?;
    let way = Way::new(OURS, &source, cluster.router()?.port, None);
    let (mut conn, mut times) = (way.connect().await?, Times::default());
    let at_source = selects(&source).await?;
    let until = Instant::now() + during;
    while Instant::now() < until {
        let began = Instant::now();
        let written = write(&mut conn).await?;
        let committed = Instant::now();
        read(&mut conn, written).await?;
        times.note(began, committed);
    }
    conn.disconnect().await?;
    let reads = times.count();
    let at_source = selects(&source).await? - at_source;
    times.report(report, OURS)?;
    report.add(OURS, "part of them answered by the source", "", at_source as f64 / reads as f64);
    Ok(())
}

async fn levels(
    cluster: &Cluster,
    levels: &[&'static str],
    during: Duration,
    report: &mut Report,
) -> Result<()> {
    let (source, port) = (cluster.source()?, cluster.router()?.port);
    for &level in levels {
        let way = Way::new(level, &source, port, Some(level));
        let (asked, used) = (selects(&source).await?, cluster.processor()?);
        let reads = points(during, report, &way, CLIENTS).await? as f64;
        let used = cluster.processor()?.saturating_sub(used);
        ensure!(!used.is_zero(), "the cluster's CPU time could not be read");
        report.add(level, CPU, "us", used.as_secs_f64() * 1e6 / reads);
        report.add(level, ASKED, "", (selects(&source).await? - asked) as f64 / reads);
    }
    Ok(())
}

async fn start_native(bench: Bench) -> Result<Running> {
    let running = Side::SemiSync.start(bench, Some(WORKERS)).await?;
    fill(&running.source()?).await?;
    running.caught_up().await?;
    Ok(running)
}

async fn native_writes(
    bench: Bench,
    running: &Running,
    during: Duration,
    report: &mut Report,
) -> Result<()> {
    let source = running.source()?;
    let replica = running.replicas()?.into_iter().next().context("there is no replica")?;
    let mut conn = Cluster::connect(&source).await?;
    let mut there = Cluster::connect(&replica).await?;
    let (mut names, mut times) =
        (Names::after_last(bench.flavor, &source).await?, Times::default());
    let until = Instant::now() + during;
    while Instant::now() < until {
        let began = Instant::now();
        let written = write(&mut conn).await?;
        let committed = Instant::now();
        let waited: Option<Option<i64>> = there.query_first(names.wait()).await?;
        ensure!(waited == Some(Some(0)), "the replica says {waited:?}");
        read(&mut there, written).await?;
        times.note(began, committed);
    }
    conn.disconnect().await?;
    there.disconnect().await?;
    let next = Names::after_last(bench.flavor, &source).await?;
    ensure!(next.number == names.number, "somebody else has written");
    times.report(report, NATIVE)
}

/// Changes one row after another; what must be read next.
async fn write(conn: &mut Conn) -> Result<(u32, String)> {
    // No value repeats between runs: an UPDATE that changes nothing is not replicated.
    static WRITES: AtomicU32 = AtomicU32::new(0);
    let count = WRITES.fetch_add(1, Ordering::Relaxed);
    let (id, value) = (count % ROWS, format!("{count:0>ROW_BYTES$}"));
    conn.query_drop(format!("UPDATE bench.t SET v = '{value}' WHERE id = {id}")).await?;
    Ok((id, value))
}

async fn read(conn: &mut Conn, (id, value): (u32, String)) -> Result<()> {
    let query = format!("SELECT v FROM bench.t WHERE id = {id}");
    let found: Option<String> = conn.query_first(query).await?;
    ensure!(found.as_ref() == Some(&value), "an old answer: {found:?}, not {value}");
    Ok(())
}

/// SELECTs that the server has run so far; asked for by SHOW, which is none.
async fn selects(server: &Server) -> Result<u64> {
    Cluster::number(server, "SHOW GLOBAL STATUS LIKE 'Com_select'").await
}

/// Microseconds: from COMMIT's return to the answer, and from the write's beginning.
#[derive(Default)]
struct Times {
    after: Vec<f64>,
    whole: Vec<f64>,
}

impl Times {
    fn count(&self) -> usize {
        self.after.len()
    }

    fn note(&mut self, began: Instant, committed: Instant) {
        self.after.push(committed.elapsed().as_secs_f64() * 1e6);
        self.whole.push(began.elapsed().as_secs_f64() * 1e6);
    }

    fn report(self, report: &mut Report, side: &'static str) -> Result<()> {
        report.add_times(side, AFTER, "us", self.after)?;
        report.add_times(side, WHOLE, "us", self.whole)
    }
}

/// What the source will call its next transactions. The only writer knows it without asking, as a client does
/// whose library tells it (the protocol's session tracking).
struct Names {
    flavor: Flavor,
    /// All but the number.
    origin: String,
    /// Of the last transaction.
    number: u64,
}

impl Names {
    async fn after_last(flavor: Flavor, source: &Server) -> Result<Names> {
        let (ask, sign) = match flavor {
            Flavor::Mariadb => ("SELECT @@GLOBAL.gtid_binlog_pos", '-'),
            Flavor::Mysql => ("SELECT @@GLOBAL.gtid_executed", ':'),
        };
        let last = Cluster::text(source, ask).await?;
        let Some((origin, numbers)) = last.rsplit_once(sign).filter(|_| !last.contains(',')) else {
            bail!("{last:?} is not of one server alone");
        };
        let number = numbers.rsplit('-').next().unwrap_or_default().parse();
        let number = number.with_context(|| format!("no number in {last:?}"))?;
        Ok(Names { flavor, origin: origin.to_owned(), number })
    }

    /// Has a replica wait for the next transaction.
    fn wait(&mut self) -> String {
        self.number += 1;
        let (origin, number) = (&self.origin, self.number);
        match self.flavor {
            Flavor::Mariadb => format!("SELECT MASTER_GTID_WAIT('{origin}-{number}', 10)"),
            Flavor::Mysql => format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{origin}:{number}', 10)"),
        }
    }
}
