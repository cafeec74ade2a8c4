//! `binlog`: readers at a replica's binlog port, against readers at the source's server in the same cluster.

mod reader;

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use tokio::time::sleep;

use self::reader::{Reader, Reading, Received, USER};
use super::report::{Aim, Report};
use super::{Bench, capture, ours};
use crate::bench::load::data;
use crate::bench::load::sysbench::{Load, Outcome, SCHEMA, Tables, Until};
use crate::bench::peers::native;
use crate::cluster::{Cluster, Server};

const PEER: &str = "source's server";
const OURS: &str = "replica's agent";
const AT_SOURCE: &str = "source's agent";
const BACKLOG: &str = "backlog, one reader";
const DELIVERY: &str = "commit to delivery";
const LATER: &str = "commit to delivery, p99 minus that at the source's server";
const COMMITS: &str = "commits with 32 readers";
const MEMORY: &str = "peak memory without mapped files, 32 readers";
const INSERT: &str = "INSERT INTO sbtest.probe VALUES ()";
const READERS: u32 = 32;
const PROBE_EVERY: Duration = Duration::from_millis(10);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);

/// A place that readers attach to.
type Side = (&'static str, Server);
type Position = (String, u64);

/// Measures and compares.
///
/// # Errors
/// A side could not be measured, or a reader did not get everything.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    let mut arguments = bench.server_options();
    arguments.extend(["--replicas", "1", "--witnesses", "1"]);
    let cluster = Cluster::start(bench.flavor, &arguments).await?;
    let (source, replica) = (cluster.source()?, cluster.server("s2")?);
    report.server_version(Cluster::text(&source, "SELECT VERSION()").await?);
    let setup = format!(
        "CREATE USER {USER}; GRANT REPLICATION SLAVE ON *.* TO {USER}; CREATE DATABASE IF NOT EXISTS {SCHEMA}; \
         CREATE TABLE {SCHEMA}.probe (id INT AUTO_INCREMENT PRIMARY KEY)"
    );
    Cluster::run(&source, &setup).await?;
    let sides =
        [(PEER, source.clone()), (OURS, replica.binlog_port()), (AT_SOURCE, source.binlog_port())];
    let run = Run { bench, source, replica, sides, loads: Cell::new(0) };

    let starts = run.ends().await?;
    println!("making the binlog");
    data::fill(bench.flavor, &run.source, bench.size(500_000_000, 20_000_000)).await?;
    run.caught_up().await?;
    for _ in 0..bench.runs {
        let commits = run.backlog(&starts, report)?;
        run.memory(&starts[1], commits, report).await?;
    }
    run.sysbench(None).prepare().await?;
    run.load(None, bench.size(3, 1)).await?;
    let half = run.load(None, bench.size(10, 2)).await?.per_second / 2.0;
    report.add("every side", "half load", "tps", half);
    for number in 1..=bench.runs {
        println!("run {number} of {}", bench.runs);
        run.delivery(half as u32, report).await?;
        run.commits(report).await?;
    }
    cluster.end().await?;
    report.compare(BACKLOG, OURS, PEER, Aim::AtLeast(1.0))?;
    report.hold(LATER, OURS, Aim::AtMost(1.0))?;
    report.hold(LATER, AT_SOURCE, Aim::AtMost(1.0))?;
    report.compare(COMMITS, OURS, PEER, Aim::AtLeast(1.0))?;
    report.hold(MEMORY, OURS, Aim::AtMost(256.0))
}

struct Run {
    bench: Bench,
    source: Server,
    replica: Server,
    sides: [Side; 3],
    loads: Cell<u32>,
}

impl Run {
    fn sysbench(&self, rate: Option<u32>) -> Load<'_> {
        let tables = Tables { number: 1, rows: self.bench.size(100_000, 5_000) };
        Load { server: &self.source, tables, script: "oltp_update_non_index", threads: 16, rate }
    }

    /// With the same seed, most updates would change nothing, and would not be logged.
    async fn load(&self, rate: Option<u32>, seconds: u32) -> Result<Outcome> {
        self.loads.set(self.loads.get() + 1);
        let seed = format!("--rand-seed={}", self.loads.get());
        self.sysbench(rate).run_with(Until::Seconds(seconds), &[&seed, "--rand-type=uniform"]).await
    }

    async fn caught_up(&self) -> Result<()> {
        Cluster::applied(&self.replica, &Cluster::token(&self.source).await?, CATCH_UP_TIMEOUT)
            .await?;
        capture::settle();
        Ok(())
    }

    /// The binlog's end at each side.
    async fn ends(&self) -> Result<Vec<Position>> {
        self.caught_up().await?;
        let mut ends = Vec::new();
        for (_, at) in &self.sides {
            ends.push(native::binlog_end(self.bench.flavor, at).await?);
        }
        Ok(ends)
    }

    /// Returns the number of transactions.
    fn backlog(&self, starts: &[Position], report: &mut Report) -> Result<u64> {
        let mut commits = Vec::new();
        for ((side, at), start) in self.sides.iter().zip(starts).take(2) {
            let began = Instant::now();
            let received = Reader::open(at, start, 0)?.start(|_| false)?.join()?;
            let megabytes = received.bytes as f64 / 1e6;
            report.add(side, BACKLOG, "MB/s", megabytes / began.elapsed().as_secs_f64());
            commits.push(received.commits);
        }
        ensure!(
            commits[0] > 0 && commits[0] == commits[1],
            "the sides got {commits:?} transactions"
        );
        Ok(commits[0])
    }

    /// All read the backlog, except for one that reads nothing.
    async fn memory(&self, start: &Position, commits: u64, report: &mut Report) -> Result<()> {
        let at = &self.sides[1].1;
        let _stalled = Reader::open(at, start, 1000)?;
        let readers = (1..READERS)
            .map(|id| Reader::open(at, start, 1000 + id))
            .collect::<Result<Vec<_>>>()?;
        let readers = readers
            .into_iter()
            .map(|one| one.start(move |got| got.commits == commits))
            .collect::<Result<Vec<_>>>()?;
        let mut peak = ours::anonymous_memory(self.replica.agent.pid)?;
        while !readers.iter().all(Reading::is_done) {
            sleep(Duration::from_millis(20)).await;
            peak = peak.max(ours::anonymous_memory(self.replica.agent.pid)?);
        }
        for reader in readers {
            ensure!(reader.join()?.commits == commits, "a reader did not get the backlog");
        }
        report.add(OURS, MEMORY, "MiB", peak);
        Ok(())
    }

    /// From sending an insert until its commit arrives. All sides read the same inserts.
    async fn delivery(&self, rate: u32, report: &mut Report) -> Result<()> {
        let mut readers = Vec::new();
        for ((_, at), end) in self.sides.iter().zip(self.ends().await?) {
            readers.push(Reader::open(at, &end, 2000)?.start(|_| false)?);
        }
        let (seconds, warm) = (self.bench.size(20, 4), Duration::from_secs(self.bench.size(2, 1)));
        let probe = async {
            let mut session = Cluster::connect(&self.source).await?;
            let insert = session.prep(INSERT).await?;
            let (end, mut sent) =
                (Instant::now() + Duration::from_secs(seconds.into()) - warm, Vec::new());
            sleep(warm).await;
            while Instant::now() < end {
                let began = Instant::now();
                session.exec_drop(&insert, ()).await?;
                sent.push((began, began.elapsed().as_secs_f64() * 1e3));
                sleep(PROBE_EVERY).await;
            }
            anyhow::Ok(sent)
        };
        let (_, sent) = tokio::try_join!(self.load(Some(rate), seconds), probe)?;
        let (sent, returned): (Vec<Instant>, Vec<f64>) = sent.into_iter().unzip();
        report.add_times("client", "commit returns", "ms", returned)?;
        let mut peer = None;
        for ((side, _), reader) in self.sides.iter().zip(readers) {
            let arrived = reader.stop()?.inserts;
            ensure!(
                arrived.len() == sent.len(),
                "{side}: {} of {} inserts",
                arrived.len(),
                sent.len()
            );
            let delay =
                |(arrived, sent): (&Instant, &Instant)| (*arrived - *sent).as_secs_f64() * 1e3;
            let mut times: Vec<f64> = arrived.iter().zip(&sent).map(delay).collect();
            times.sort_by(f64::total_cmp);
            let p99 = times[times.len() * 99 / 100];
            report.add_times(side, DELIVERY, "ms", times)?;
            match peer {
                None => peer = Some(p99),
                Some(peer) => report.add(side, LATER, "ms", p99 - peer),
            }
        }
        Ok(())
    }

    async fn commits(&self, report: &mut Report) -> Result<()> {
        for (index, (side, at)) in self.sides.iter().enumerate().take(2) {
            let end = &self.ends().await?[index];
            let open = |id| Reader::open(at, end, 3000 + id)?.start(|got| !got.inserts.is_empty());
            let readers = (0..READERS).map(open).collect::<Result<Vec<_>>>()?;
            let done = self.load(None, self.bench.size(10, 2)).await?;
            report.add(side, COMMITS, "tps", done.per_second);
            // A side can gain by falling behind, so that is reported.
            let ended = Instant::now();
            Cluster::run(&self.source, INSERT).await?;
            let received = readers.into_iter().map(Reading::join).collect::<Result<Vec<_>>>()?;
            report.add(
                side,
                "32 readers, behind at the end",
                "ms",
                ended.elapsed().as_secs_f64() * 1e3,
            );
            for Received { commits: got, .. } in received {
                ensure!(got >= done.transactions, "{side}: {got} of {} commits", done.transactions);
            }
        }
        Ok(())
    }
}
