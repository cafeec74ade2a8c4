//! `log`: our log alone, without network or server; beside the `raft-engine` crate, and beside loops that do
//! the least that its work can cost.
//!
//! Each side of each run is a process of its own (`bench/`), so that nobody inherits another's memory, and
//! what it used of the processor is its own.

mod bytes;
mod program;

use anyhow::Result;

use super::Bench;
use super::report::{Aim, Report};
use program::{Folder, Program};

const OURS: &str = "ours";
const PEER: &str = "raft-engine";
const LIMIT: &str = "the limit";

const CPU: &str = "processor for a MB";
const OPEN: &str = "open after kill -9";

/// Transactions that sessions wait for: how long one is, whether it is flushed, bytes in all (and in a
/// quick run), and how much faster than the peer we should be.
const LOADS: [(&str, u64, bool, u64, f64); 4] = [
    ("1 KiB, flushed", 1 << 10, true, 100_000_000, 1.0),
    ("16 KiB, flushed", 16 << 10, true, 600_000_000, 1.0),
    ("1 KiB, not flushed", 1 << 10, false, 400_000_000, 1.3),
    ("16 KiB, not flushed", 16 << 10, false, 1_500_000_000, 1.3),
];

/// Measures and compares.
///
/// # Errors
/// A side could not be measured.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    let program = Program::build()?;
    for run in 1..=bench.runs {
        println!("run {run} of {}: appends", bench.runs);
        for (name, length, flush, bytes, _) in LOADS {
            let load = [length, bench.size(bytes, bytes / 50)];
            append(&program, (name, flush), load, report).await?;
        }
        stream(&program, bench, report).await?;
    }
    large(&program, bench, report).await?;
    bytes::run(&program, bench, report).await?;
    for (name, .., aim) in LOADS {
        report.compare(&rate(name), OURS, PEER, Aim::AtLeast(aim))?;
        report.compare(&cpu(name), OURS, PEER, Aim::AtMost(0.8))?;
    }
    report.compare(APPEND, OURS, LIMIT, Aim::AtLeast(0.8))?;
    report.compare(READ, OURS, LIMIT, Aim::AtLeast(0.85))?;
    report.hold(READ, OURS, Aim::AtLeast(2000.0))?;
    report.hold(FIND, OURS, Aim::AtMost(100.0))?;
    report.compare(OPEN, OURS, PEER, Aim::AtMost(0.1))
}

fn rate(load: &str) -> String {
    format!("16 writers, {load}")
}

fn cpu(load: &str) -> String {
    format!("{}: {CPU}", rate(load))
}

async fn append(
    program: &Program,
    (name, flush): (&str, bool),
    [length, bytes]: [u64; 2],
    report: &mut Report,
) -> Result<()> {
    for (side, argument) in [(OURS, "ours"), (PEER, "raft-engine")] {
        let folder = Folder::new()?;
        let (length, bytes) = (length.to_string(), bytes.to_string());
        let mut arguments =
            vec!["append", argument, folder.log(), "--length", &length, "--bytes", &bytes];
        arguments.extend(flush.then_some("--flush"));
        let figures = program.run(&arguments).await?;
        report.add(side, &rate(name), "MB/s", figures.number("mb_per_s")?);
        report.add(side, &cpu(name), "ms", figures.number("cpu_ms_per_mb")?);
    }
    Ok(())
}

const APPEND: &str = "one writer that never waits, one core";
const READ: &str = "reading records, warm, one core";

async fn stream(program: &Program, bench: Bench, report: &mut Report) -> Result<()> {
    let folder = Folder::new()?;
    let bytes = bench.size(1_000_000_000_u64, 50_000_000).to_string();
    let figures = program.run(&["stream", folder.log(), "--bytes", &bytes]).await?;
    for (side, what, name) in [
        (OURS, APPEND, "append"),
        (LIMIT, APPEND, "append_limit"),
        (OURS, READ, "read"),
        (LIMIT, READ, "read_limit"),
    ] {
        report.add(side, what, "MB/s", figures.number(name)?);
    }
    Ok(())
}

const FIND: &str = "find by timestamp, p99";

/// A large log: killed while it is written, opened and killed again and again, then searched.
async fn large(program: &Program, bench: Bench, report: &mut Report) -> Result<()> {
    let bytes = bench.size(10_u64 << 30, 200 << 20).to_string();
    let (ours, peer) = (Folder::new()?, Folder::new()?);
    let sides = [(OURS, "ours", &ours), (PEER, "raft-engine", &peer)];
    for (side, argument, folder) in sides {
        println!("{side}: writing a large log");
        program.run_until_killed(&["fill", argument, folder.log(), "--bytes", &bytes]).await?;
    }
    for _ in 0..bench.runs {
        for (side, argument, folder) in sides {
            let figures = program.run(&["open", argument, folder.log()]).await?;
            report.add(side, OPEN, "ms", figures.number("seconds")? * 1e3);
        }
    }
    drop(peer);
    for _ in 0..bench.runs {
        let questions = bench.size("50000", "2000");
        let figures = program.run(&["find", ours.log(), "--questions", questions]).await?;
        report.add(OURS, FIND, "us", figures.number("p99_us")?);
    }
    Ok(())
}
