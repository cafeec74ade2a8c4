//! `feed`: the change feed's rate, delay and snapshot, beside the server's own binlog decoder and dump tool.
//!
//! Each shape of rows has its own server. `tail --source` and the peers read it while no agent runs. Then a cluster
//! of one member captures the same binlog, for its `tail` and its HTTP feed.

mod consumer;
mod data;
mod reader;
mod shape;

use anyhow::Result;

use self::consumer::END;
use self::data::Backlog;
use self::reader::Reader;
use self::shape::Shape;
use super::external::{PRIVILEGES, create_account};
use super::peers::{clients, native};
use super::report::{Aim, Report};
use super::{Bench, ours};
use crate::cluster::{Cluster, Server};

const TAIL: &str = "tail --source";
const AGENT: &str = "a cluster's tail";
const HTTP: &str = "HTTP feed";

/// Options of `bench feed` alone.
#[derive(Debug, clap::Args)]
#[group(id = "feed-options")]
pub struct Options {
    /// `feed`: the shapes of rows to measure, separated by commas. Can be repeated. Default: all.
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<Shape>,
}

impl Options {
    pub fn are_given(&self) -> bool {
        !self.rows.is_empty()
    }
}

/// Measures and compares.
///
/// # Errors
/// A side fails, or prints another number of rows.
pub async fn run(bench: Bench, options: &Options, report: &mut Report) -> Result<()> {
    let all = <Shape as clap::ValueEnum>::value_variants();
    for &shape in if options.rows.is_empty() { all } else { &options.rows } {
        let run = Box::pin(Run::start(bench, shape)).await?;
        report.server_version(Cluster::text(&run.source, "SELECT VERSION()").await?);
        Box::pin(run.without_agent(report)).await?;
        Box::pin(run.with_agent(report)).await?;
        run.compare(report)?;
        run.cluster.end().await?;
    }
    Ok(())
}

struct Run {
    bench: Bench,
    shape: Shape,
    backlogs: [Backlog; 2],
    cluster: Cluster,
    source: Server,
    /// The source, with the login of `tail --source`.
    account: Server,
}

impl Run {
    async fn start(bench: Bench, shape: Shape) -> Result<Run> {
        let mut arguments = bench.server_options();
        arguments.extend(["--bare", "--replicas", "0"]);
        let cluster = Cluster::start(bench.flavor, &arguments).await?;
        let source = cluster.source()?;
        let account = create_account(&source, "reader", PRIVILEGES).await?;
        data::create(&source, shape).await?;
        Ok(Run { bench, shape, backlogs: Backlog::both(bench, shape), cluster, source, account })
    }

    async fn without_agent(&self, report: &mut Report) -> Result<()> {
        let Run { bench: Bench { flavor, runs, .. }, ref cluster, ref account, .. } = *self;
        let peer = clients::binlog(flavor);
        for backlog in &self.backlogs {
            // One for each run, because each gets the backlog only once.
            let mut tails = Vec::new();
            for _ in 0..runs {
                tails.push(Box::pin(Reader::source(cluster, account)).await?);
            }
            let start = native::binlog_end(flavor, &self.source).await?;
            println!("{}: writing {} rows", backlog.what, backlog.rows);
            Box::pin(backlog.write(&self.source)).await?;
            for tail in tails {
                rate(peer, Reader::decoder(cluster, flavor, &start, false)?, backlog, report)
                    .await?;
                rate(TAIL, tail, backlog, report).await?;
            }
        }
        for _ in 0..runs {
            self.snapshot(clients::dump(flavor), Reader::dump(cluster, flavor)?, report).await?;
            self.snapshot(TAIL, Reader::snapshot(cluster, account)?, report).await?;
            let end = native::binlog_end(flavor, &self.source).await?;
            self.delay(peer, Reader::decoder(cluster, flavor, &end, true)?, report).await?;
            self.delay(TAIL, Box::pin(Reader::source(cluster, account)).await?, report).await?;
        }
        Ok(())
    }

    async fn with_agent(&self, report: &mut Report) -> Result<()> {
        let cluster = &self.cluster;
        ours::start_at_earliest(cluster)?;
        ours::tolerate_nothing(cluster)?;
        cluster.restart("coordinator-1").await?;
        cluster.restart("s1-agent").await?;
        ours::captured(self.bench.flavor, &self.source).await?;
        let starts = reader::starts(cluster, self.backlogs.len()).await?;
        for _ in 0..self.bench.runs {
            for (backlog, start) in self.backlogs.iter().zip(&starts) {
                rate(AGENT, Reader::agent(cluster, start)?, backlog, report).await?;
                rate(HTTP, Reader::http(cluster, start)?, backlog, report).await?;
            }
            let end = Cluster::token(&self.source).await?;
            self.delay(AGENT, Reader::agent(cluster, &end)?, report).await?;
            let end = Cluster::token(&self.source).await?;
            self.delay(HTTP, Reader::http(cluster, &end)?, report).await?;
        }
        Ok(())
    }

    async fn snapshot(
        &self,
        side: &'static str,
        reader: Reader,
        report: &mut Report,
    ) -> Result<()> {
        let last = if side == TAIL { "snapshot_end" } else { "Dump completed" };
        let turn = Box::pin(reader.turn(self.backlogs[0].rows_per_table(), last)).await?;
        let what = self.snapshot_figure();
        report.add(side, &what, "s", turn.seconds);
        if let Some(mebibytes) = turn.mebibytes {
            report.add(side, &memory_figure(&what), "MiB", mebibytes);
        }
        Ok(())
    }

    async fn delay(&self, side: &'static str, reader: Reader, report: &mut Report) -> Result<()> {
        let (insert, count) = (data::insert_one(self.shape), self.bench.size(200, 5));
        let times = Box::pin(reader.delays(&self.source, &insert, count)).await?;
        report.add_times(side, &self.delay_figure(), "ms", times)
    }

    fn snapshot_figure(&self) -> String {
        format!("{}, snapshot of {} rows", self.shape.name(), self.backlogs[0].rows_per_table())
    }

    fn delay_figure(&self) -> String {
        format!("{}, delay", self.shape.name())
    }

    fn compare(&self, report: &mut Report) -> Result<()> {
        let (peer, dump) = (clients::binlog(self.bench.flavor), clients::dump(self.bench.flavor));
        for Backlog { what, aim, .. } in &self.backlogs {
            report.compare(what, TAIL, peer, Aim::AtLeast(*aim))?;
            for side in [AGENT, HTTP] {
                report.compare(what, side, peer, Aim::None)?;
                report.compare(what, side, TAIL, Aim::AtLeast(0.5))?;
            }
            report.hold(&memory_figure(what), TAIL, Aim::AtMost(64.0))?;
        }
        let delay = self.delay_figure();
        for part in ["p50", "p99"] {
            for side in [TAIL, AGENT, HTTP] {
                report.compare(&format!("{delay}, {part}"), side, peer, Aim::None)?;
            }
        }
        report.hold(&format!("{delay}, p99"), TAIL, Aim::AtMost(5.0))?;
        let snapshot = self.snapshot_figure();
        report.compare(&snapshot, TAIL, dump, Aim::AtMost(1.0))?;
        report.hold(&memory_figure(&snapshot), TAIL, Aim::AtMost(64.0))
    }
}

async fn rate(
    side: &'static str,
    reader: Reader,
    backlog: &Backlog,
    report: &mut Report,
) -> Result<()> {
    let turn = Box::pin(reader.turn(backlog.rows, END)).await?;
    report.add(side, &backlog.what, "rows/s", backlog.rows as f64 / turn.seconds);
    if let Some(mebibytes) = turn.mebibytes {
        report.add(side, &memory_figure(&backlog.what), "MiB", mebibytes);
    }
    Ok(())
}

fn memory_figure(what: &str) -> String {
    format!("{what}, peak memory")
}
