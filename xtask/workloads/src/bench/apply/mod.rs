//! `apply`: a replica works off a backlog that it already has on disk, in Plimsoll's log or in its relay log.
//!
//! Each workload has its own cluster and one backlog. Every side starts from the same copy of the replica's data
//! directory, and must end with the source's rows.

mod backlog;
mod order_entry;
mod workload;

use anyhow::Result;

use super::Bench;
use super::report::{Aim, Report};
use super::side::Side;
use backlog::{Applier, Backlog};
use workload::Workload;

/// The native sides. The faster one is the baseline.
const NATIVE: [(&str, Applier); 2] =
    [("native, 4 workers", Applier::Native(4)), ("native, 16 workers", Applier::Native(16))];

/// Options of `bench apply` alone.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// `apply`: the workloads to measure, separated by commas. Default: all.
    #[arg(long, value_enum, value_delimiter = ',')]
    workload: Vec<Workload>,
    /// `apply`: transactions in the backlog. Default: 4,000 to 40,000, depending on the workload.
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
        let transactions = options.transactions.unwrap_or(bench.size(workload.transactions(), 400));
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
    println!("{name}: loading the tables and writing the backlog");
    let backlog = Backlog::write(bench, workload, transactions).await?;
    report.server_version(backlog.server_version().await?);
    let rate = format!("{name}, transactions a second");
    for run in 1..=bench.runs {
        for (side, applier) in [(ours, Applier::Ours)].into_iter().chain(NATIVE) {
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
        }
    }
    backlog.end().await?;
    let [(few, _), (many, _)] = NATIVE;
    let best = if report.median(few, &rate)? > report.median(many, &rate)? { few } else { many };
    report.compare(&rate, ours, best, Aim::AtLeast(workload.aim()))
}
