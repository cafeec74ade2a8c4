//! `apply`: a replica works off a backlog that it already has on disk, in Plimsoll's log or in its relay log.
//!
//! Each workload has its own cluster and one backlog. Every side starts from the same copy of the replica's data
//! directory, and must end with the source's rows.

mod backlog;
mod order_entry;
mod projection;
mod workload;

use std::time::Duration;

use anyhow::{Context, Result};
use xtask::released;

use super::Bench;
use super::report::{Aim, Report};
use super::side::Side;
use crate::cluster::program;
use backlog::{Applier, Backlog};
use workload::Workload;

/// The native sides. The faster one is the baseline.
const NATIVE: [(&str, Applier<'_>); 2] =
    [("native, 4 workers", Applier::Native(4)), ("native, 16 workers", Applier::Native(16))];

/// An agent of an earlier release is refused in the cluster that has the backlog.
const RELEASE: &str = released::LAST;
const ONE_SESSION: &str = "1 session";
const EIGHT_SESSIONS: &str = "8 sessions";
/// What the applier makes a run, of one session's time.
const RUN_TIME: Duration = Duration::from_millis(25);

/// Options of `bench apply` alone.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// `apply`: the workloads to measure, separated by commas. Default: all.
    #[arg(long, value_enum, value_delimiter = ',')]
    workload: Vec<Workload>,
    /// `apply`: transactions in the backlog. Default: 10 to 40,000, depending on the workload.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(100..))]
    transactions: Option<u32>,
}

impl Options {
    pub fn are_given(&self) -> bool {
        !self.workload.is_empty() || self.transactions.is_some()
    }
}

/// Measures and compares.
///
/// # Errors
/// A side could not be measured, or its replica has other rows in the end.
pub async fn run(bench: Bench, options: &Options, report: &mut Report) -> Result<()> {
    let all = <Workload as clap::ValueEnum>::value_variants();
    for &workload in if options.workload.is_empty() { all } else { &options.workload } {
        let full = workload.transactions();
        let transactions = options.transactions.unwrap_or(bench.size(full, full.min(400)));
        Box::pin(compare(bench, workload, transactions, report)).await?;
    }
    Ok(())
}

async fn compare(
    bench: Bench,
    workload: Workload,
    transactions: u32,
    report: &mut Report,
) -> Result<()> {
    let (name, ours) = (workload.name(), Side::Ours.name());
    let (own, release) = (program(), released::build_optimized(RELEASE)?);
    let agents = [(ours, Applier::Agent(&own)), (RELEASE, Applier::Agent(&release))];
    println!("{name}: loading the tables and writing the backlog");
    let backlog = Backlog::write(bench, workload, transactions).await?;
    report.server_version(backlog.server_version().await?);
    let rate = format!("{name}, transactions a second");
    for run in 1..=bench.runs {
        for (side, applier) in agents.into_iter().chain(NATIVE) {
            println!("{name}, run {run} of {}: {side}", bench.runs);
            let cost = backlog.apply(applier).await?;
            let each = |total: f64| total / cost.transactions;
            report.add(side, &rate, "tps", cost.transactions / cost.time.as_secs_f64());
            for (what, unit, total) in [
                ("server CPU", "us", cost.server_cpu.as_secs_f64() * 1e6),
                ("agent CPU", "us", cost.agent_cpu.as_secs_f64() * 1e6),
                ("page reads", "", cost.page_reads as f64),
            ] {
                report.add(side, &format!("{name}, {what} per transaction"), unit, each(total));
            }
            if matches!(applier, Applier::Agent(_)) {
                report.add(
                    side,
                    &format!("{name}, the agent's peak memory"),
                    "MiB",
                    cost.agent_mebibytes,
                );
            }
        }
        if workload.is_order_entry() {
            Box::pin(project(&backlog, name, report)).await?;
        }
    }
    if workload == Workload::InMemory {
        Box::pin(after_a_lock(bench, &backlog, name, report)).await?;
    }
    backlog.end().await?;
    let [(few, _), (many, _)] = NATIVE;
    let best = if report.median(few, &rate)? > report.median(many, &rate)? { few } else { many };
    report.compare(&rate, ours, best, Aim::AtLeast(workload.aim()))?;
    report.compare(&rate, ours, RELEASE, Aim::AtLeast(0.95))?;
    report.hold(&format!("{name}, the agent's peak memory"), ours, Aim::AtMost(256.0))?;
    if workload.is_order_entry() {
        let projected = format!("{name}, projected transactions a second");
        report.compare(&projected, EIGHT_SESSIONS, ONE_SESSION, Aim::AtLeast(4.0))?;
        report.hold(&format!("{name}, retried runs"), EIGHT_SESSIONS, Aim::AtMost(1.0))?;
        report.hold(&busiest_thread(name), EIGHT_SESSIONS, Aim::AtMost(0.167))?;
    }
    Ok(())
}

/// The number of sessions that the applier chooses, against the best fixed one.
async fn after_a_lock(
    bench: Bench,
    backlog: &Backlog,
    name: &str,
    report: &mut Report,
) -> Result<()> {
    let (rate, ours) = (format!("{name} after a lock, transactions a second"), Side::Ours.name());
    let fixed = [(ONE_SESSION, Some("1")), ("4 sessions", Some("4")), (EIGHT_SESSIONS, Some("8"))];
    for _ in 0..bench.runs {
        for (side, sessions) in fixed.into_iter().chain([(ours, None)]) {
            let cost = backlog.apply(Applier::Unlocked(sessions)).await?;
            report.add(side, &rate, "tps", cost.transactions / cost.time.as_secs_f64());
        }
    }
    let mut best = ONE_SESSION;
    for (side, _) in fixed {
        if report.median(side, &rate)? > report.median(best, &rate)? {
            best = side;
        }
    }
    report.compare(&rate, ours, best, Aim::AtLeast(0.9))
}

fn busiest_thread(workload: &str) -> String {
    format!("{workload}, the agent's busiest thread against one session's server time")
}

async fn project(backlog: &Backlog, name: &str, report: &mut Report) -> Result<()> {
    let single = backlog.apply(Applier::Projected("1")).await?;
    let one = single.proxy.context("no proxy")?.projection(1);
    let run_bytes = one.bytes as u128 * RUN_TIME.as_micros() / one.time.as_micros().max(1);
    let several = backlog.apply(Applier::Projected(&format!("8:{run_bytes}"))).await?;
    let eight = several.proxy.context("no proxy")?.projection(8);
    let percent = |part: usize, all: usize| 100.0 * part as f64 / all.max(1) as f64;
    for (side, found) in [(ONE_SESSION, &one), (EIGHT_SESSIONS, &eight)] {
        let cpu = found.cpu.as_secs_f64() * 1e6 / single.transactions;
        let rate = single.transactions / found.time.as_secs_f64();
        report.add(side, &format!("{name}, projected transactions a second"), "tps", rate);
        report.add(side, &format!("{name}, the sessions' server CPU per transaction"), "us", cpu);
    }
    for (what, unit, value) in [
        (
            format!("{name}, rows in the serial stage, by size"),
            "%",
            percent(eight.serial_bytes, eight.bytes),
        ),
        (format!("{name}, retried runs"), "%", percent(eight.retried_runs, eight.runs)),
        (busiest_thread(name), "", several.busiest_thread.div_duration_f64(one.cpu)),
    ] {
        report.add(EIGHT_SESSIONS, &what, unit, value);
    }
    Ok(())
}
