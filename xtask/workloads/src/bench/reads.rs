//! `reads`: what freshness costs.
//!
//! A client reads at a replica what it has just written: through our router, and on native replicas by
//! waiting for the write's GTID. Then 16 clients of the router read with each level while everything is
//! fresh: time, what all processes of the cluster use of the processor, and what the source is asked.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::Bench;
use super::clients::{ROW_BYTES, ROWS, Way, fill, point_time, points};
use super::report::{Aim, Report};
use super::side::Side;
use crate::cluster::{Cluster, Family, Server};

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

/// Measures and compares.
///
/// # Errors
/// A side could not be measured, or gave an old answer.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    for run in 1..=bench.runs {
        println!("run {run} of {}", bench.runs);
        ours(bench, report).await?;
        native(bench, report).await?;
    }
    for part in ["p50", "p99"] {
        report.compare(&format!("{AFTER}, {part}"), OURS, NATIVE, Aim::AtMost(0.8))?;
        report.compare(&format!("{WHOLE}, {part}"), OURS, NATIVE, Aim::None)?;
    }
    let median = point_time(CLIENTS, "p50");
    report.compare(&median, SESSION, EVENTUAL, Aim::AtMost(1.05))?;
    report.compare(&median, STRONG, SESSION, Aim::None)?;
    report.compare(CPU, STRONG, SESSION, Aim::AtMost(1.5))?;
    report.hold(ASKED, STRONG, Aim::AtMost(0.01))
}

async fn ours(bench: Bench, report: &mut Report) -> Result<()> {
    let mut arguments = bench.server_options();
    arguments.extend(["--routers", "1"]);
    let cluster = Cluster::start(bench.family, &arguments).await?;
    let source = cluster.source()?;
    report.server_version(Cluster::text(&source, "SELECT VERSION()").await?);
    fill(&source).await?;
    let token = Cluster::token(&source).await?;
    for server in cluster.servers()?.iter().filter(|server| server.role == "replica") {
        Cluster::applied(server, &token, Duration::from_secs(60)).await?;
    }
    let port = cluster.router()?.port;
    let way = Way::new(OURS, &source, port, Some("session"));
    let (mut conn, mut times) = (way.connect().await?, Times::default());
    let at_source = selects(&source).await?;
    let until = Instant::now() + Duration::from_millis(bench.size(6000, 500));
    while Instant::now() < until {
        let began = Instant::now();
        let written = write(&mut conn, times.count()).await?;
        let committed = Instant::now();
        read(&mut conn, written).await?;
        times.note(began, committed);
    }
    conn.disconnect().await?;
    let reads = times.count();
    let at_source = selects(&source).await? - at_source;
    times.report(report, OURS)?;
    report.add(OURS, "part of them answered by the source", "", at_source as f64 / reads as f64);
    for (name, level) in [(EVENTUAL, EVENTUAL), (SESSION, SESSION), (STRONG, STRONG)] {
        let way = Way::new(name, &source, port, Some(level));
        let (asked, used) = (selects(&source).await?, cluster.processor()?);
        let reads = points(bench, report, &way, CLIENTS).await? as f64;
        let used = cluster.processor()?.saturating_sub(used);
        report.add(name, CPU, "us", used.as_secs_f64() * 1e6 / reads);
        report.add(name, ASKED, "", (selects(&source).await? - asked) as f64 / reads);
    }
    cluster.end().await?;
    Ok(())
}

async fn native(bench: Bench, report: &mut Report) -> Result<()> {
    let running = Side::SemiSync.start(bench, Some(WORKERS)).await?;
    let source = running.source()?;
    fill(&source).await?;
    running.caught_up().await?;
    let replica = running.replicas()?.into_iter().next().context("there is no replica")?;
    let mut conn = Cluster::connect(&source).await?;
    let mut there = Cluster::connect(&replica).await?;
    let (mut names, mut times) =
        (Names::after_last(bench.family, &source).await?, Times::default());
    let until = Instant::now() + Duration::from_millis(bench.size(6000, 500));
    while Instant::now() < until {
        let began = Instant::now();
        let written = write(&mut conn, times.count()).await?;
        let committed = Instant::now();
        let waited: Option<Option<i64>> = there.query_first(names.wait()).await?;
        ensure!(waited == Some(Some(0)), "the replica says {waited:?}");
        read(&mut there, written).await?;
        times.note(began, committed);
    }
    conn.disconnect().await?;
    there.disconnect().await?;
    let next = Names::after_last(bench.family, &source).await?;
    ensure!(next.number == names.number, "somebody else has written");
    times.report(report, NATIVE)?;
    running.waited().await?;
    running.end().await
}

/// Changes one row after another; what must be read next.
async fn write(conn: &mut Conn, count: usize) -> Result<(u32, String)> {
    let (id, value) = (count as u32 % ROWS, format!("{count:0>ROW_BYTES$}"));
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
    family: Family,
    /// All but the number.
    origin: String,
    /// Of the last transaction.
    number: u64,
}

impl Names {
    async fn after_last(family: Family, source: &Server) -> Result<Names> {
        let (ask, sign) = match family {
            Family::Mariadb => ("SELECT @@GLOBAL.gtid_binlog_pos", '-'),
            Family::Mysql => ("SELECT @@GLOBAL.gtid_executed", ':'),
        };
        let last = Cluster::text(source, ask).await?;
        let Some((origin, numbers)) = last.rsplit_once(sign).filter(|_| !last.contains(',')) else {
            bail!("{last:?} is not of one server alone");
        };
        let number = numbers.rsplit('-').next().unwrap_or_default().parse();
        let number = number.with_context(|| format!("no number in {last:?}"))?;
        Ok(Names { family, origin: origin.to_owned(), number })
    }

    /// Has a replica wait for the next transaction.
    fn wait(&mut self) -> String {
        self.number += 1;
        let (origin, number) = (&self.origin, self.number);
        match self.family {
            Family::Mariadb => format!("SELECT MASTER_GTID_WAIT('{origin}-{number}', 10)"),
            Family::Mysql => format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{origin}:{number}', 10)"),
        }
    }
}
