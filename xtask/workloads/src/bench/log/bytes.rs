//! How many bytes a real binlog's transactions take, and what making them fewer costs: in our log, and by
//! the server's own compression of its binlog.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::super::Bench;
use super::super::report::{Aim, Report};
use super::program::{Folder, Program};
use crate::bench::load::data;
use crate::bench::peers::native;
use crate::cluster::Cluster;

const BYTES: &str = "bytes for a byte of the binlog";
const COST: &str = "compression, processor for a MB of the binlog";
const OVERHEAD: &str = "a lone commit's frame beside its body";

const LIVE: &str = "ours, as commits come";
const BULK: &str = "ours, in bulk";
const AGAIN: &str = "ours, compressed again";
const SERVER: &str = "the server's own compression";

/// Measures and compares.
///
/// # Errors
/// A side could not be measured.
pub async fn run(program: &Program, bench: Bench, report: &mut Report) -> Result<()> {
    let mut arguments = bench.server_options();
    arguments.extend(["--bare", "--replicas", "0"]);
    let cluster = Cluster::start(bench.flavor, &arguments).await?;
    let source = cluster.source()?;
    report.server_version(Cluster::text(&source, "SELECT VERSION()").await?);
    println!("making the binlog");
    let made = data::fill(bench.flavor, &source, bench.size(300_000_000, 20_000_000)).await?;
    let (file, plain) = native::binlog_end(bench.flavor, &source).await?;
    let base = Cluster::text(&source, "SELECT @@GLOBAL.log_bin_basename").await?;
    let path = Path::new(&base).with_file_name(&file);

    println!("the same transactions, compressed by the server");
    // For sessions that begin later.
    Cluster::run(&source, "SET GLOBAL binlog_transaction_compression = ON").await?;
    Cluster::run(&source, "FLUSH BINARY LOGS").await?;
    data::repeat(&source, &made).await?;
    let (next, compressed) = native::binlog_end(bench.flavor, &source).await?;
    ensure!(next != file, "the binlog was not rotated");
    report.add(SERVER, BYTES, "x", compressed as f64 / plain as f64);

    let path = path.to_str().context("the binlog's name is no text")?;
    for _ in 0..bench.runs {
        let folder = Folder::new()?;
        let home = folder.home().to_str().context("the folder's name is no text")?;
        let figures = program.run(&["binlog", path, home]).await?;
        for (side, name) in [(LIVE, "lz4"), (BULK, "zstd"), (AGAIN, "recompressed")] {
            report.add(side, BYTES, "x", figures.number(&format!("{name}/x"))?);
            report.add(side, COST, "ms", figures.number(&format!("{name}/ms_per_mb"))?);
        }
        report.add(SERVER, COST, "ms", figures.number("server/ms_per_mb")?);
        report.add(LIVE, OVERHEAD, "bytes", figures.number("frame_overhead")?);
    }
    cluster.end().await?;
    for side in [BULK, AGAIN] {
        report.hold(BYTES, side, Aim::AtMost(0.45))?;
        report.compare(BYTES, side, SERVER, Aim::AtMost(1.0))?;
    }
    report.compare(COST, BULK, SERVER, Aim::AtMost(1.0))?;
    report.hold(OVERHEAD, LIVE, Aim::AtMost(64.0))
}
