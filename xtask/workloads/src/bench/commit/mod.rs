//! `commit`: single-row updates by primary key, each its own transaction, against native semi-sync.

mod separate_hosts;
mod shared_host;
mod tls;

use std::time::Duration;

use anyhow::{Result, ensure};

use super::Bench;
use super::report::Report;
use crate::bench::load::sysbench::{Load, Outcome, Tables, Until};
use crate::cluster::{Cluster, Server};
use separate_hosts::Hosts;

const THREADS: [u32; 3] = [1, 16, 64];

/// Where the servers are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Profile {
    /// No delay. Here and in the next two, replicas apply nothing meanwhile, as if they had their own cores.
    Loopback,
    /// A round trip of 2 ms between the hosts.
    Zones,
    /// A round trip of 1 ms, and each flush 1 ms slower.
    Cloud,
    /// Replicas apply on the source's cores.
    SharedHost,
    /// The same host, against Plimsoll without TLS.
    Tls,
}

/// Options of `bench commit` alone.
#[derive(Debug, clap::Args)]
#[group(id = "commit-options")]
pub struct Options {
    /// `commit`: the profiles to measure, separated by commas. Default: all.
    #[arg(long, value_enum, value_delimiter = ',')]
    profile: Vec<Profile>,
}

impl Options {
    pub fn are_given(&self) -> bool {
        !self.profile.is_empty()
    }
}

/// Measures and compares.
///
/// # Errors
/// A side could not be measured, or did not do its work.
pub async fn run(bench: Bench, options: &Options, report: &mut Report) -> Result<()> {
    let all = <Profile as clap::ValueEnum>::value_variants();
    for profile in if options.are_given() { &options.profile } else { all } {
        let (name, round_trip, flush, aims) = match profile {
            Profile::Loopback => ("loopback", 0, 0, [0.65, 0.85, 1.0]),
            Profile::Zones => ("zones", 2, 0, [0.85, 0.9, 1.0]),
            Profile::Cloud => ("cloud", 1, 1, [1.2, 1.1, 1.1]),
            Profile::SharedHost => {
                Box::pin(shared_host::run(bench, report)).await?;
                continue;
            }
            Profile::Tls => {
                Box::pin(tls::run(bench, report)).await?;
                continue;
            }
        };
        let [round_trip, flush] = [round_trip, flush].map(Duration::from_millis);
        Box::pin(Hosts { name, round_trip, flush, aims }.compare(bench, report)).await?;
    }
    Ok(())
}

fn load(bench: Bench, server: &Server, threads: u32) -> Load<'_> {
    let tables = Tables { number: 1, rows: bench.size(100_000, 5_000) };
    Load { server, tables, script: "oltp_update_non_index", threads, rate: None }
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    WarmUp = 1,
    Counted = 2,
}

impl Phase {
    fn seconds(self, bench: Bench) -> u32 {
        match self {
            Phase::WarmUp => 1,
            Phase::Counted => bench.size(4, 2),
        }
    }

    async fn run(self, bench: Bench, load: Load<'_>, options: &[&str]) -> Result<Outcome> {
        update(load, self.seconds(bench), 10 * load.threads + self as u32, options).await
    }
}

/// Each run on a cluster needs its own seed: a repeated UPDATE changes no row, and so waits for no replica.
async fn update(load: Load<'_>, seconds: u32, seed: u32, options: &[&str]) -> Result<Outcome> {
    let seed = format!("--rand-seed={seed}");
    let changed = || Cluster::number(load.server, "SHOW GLOBAL STATUS LIKE 'Handler_update'");
    let before = changed().await?;
    let outcome = load.run_with(Until::Seconds(seconds), &[options, &[&seed]].concat()).await?;
    let (rows, sent) = (changed().await? - before, outcome.transactions);
    ensure!(outcome.retried == 0, "{} updates failed", outcome.retried);
    ensure!(rows >= sent, "only {rows} of {sent} updates changed a row");
    Ok(outcome)
}

fn figure(threads: u32) -> String {
    format!("{threads} thread{}", if threads == 1 { "" } else { "s" })
}
