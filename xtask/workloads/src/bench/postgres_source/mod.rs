//! `postgres-source`: a cluster whose source is PostgreSQL, against native quorum commit and Patroni.

mod failover;
mod log;
mod native;
mod patroni;
mod reaper;
mod throughput;
mod unprivileged;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use plimsoll_driver::wait;

use super::Bench;
use super::report::Report;
use super::side::CATCH_UP_MAX;
use crate::cluster::Cluster;
use crate::postgres::Login;
use crate::session::Address;

const OURS: &str = "ours";
/// The playground's arguments for three servers, and for two servers and a witness.
const THREE_SERVERS: [&str; 2] = ["--replicas", "2"];
const WITH_WITNESS: [&str; 4] = ["--replicas", "1", "--witnesses", "1"];
/// Of every server on every side. No checkpoint starts by itself during a measurement.
const SETTINGS: [(&str, &str); 6] = [
    ("shared_buffers", "512MB"),
    ("max_connections", "100"),
    ("max_wal_size", "8GB"),
    ("checkpoint_timeout", "1h"),
    ("wal_log_hints", "on"),
    // A killed server then leaves nothing in /dev/shm.
    ("dynamic_shared_memory_type", "mmap"),
];

/// A part of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// pgbench with 1, 16 and 64 clients, against native ANY 1 of two standbys.
    Pgbench,
    /// The same with a round trip of 2 ms between the hosts. The standbys replay nothing meanwhile.
    Zones,
    /// From the kill of the primary to the next acknowledged write, against Patroni.
    Failover,
    /// Log bytes per WAL byte.
    LogSize,
    /// The agents' memory during one large transaction.
    Memory,
}

/// Options of `cargo xtask bench postgres-source`.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
#[group(id = "postgres-source")]
pub struct Options {
    /// `postgres-source`: run only these parts. Default: all.
    #[arg(long, value_enum, value_delimiter = ',')]
    part: Vec<Part>,
    /// `postgres-source`: PostgreSQL's major version. Default: 18.
    #[arg(long, value_name = "VERSION")]
    postgres_version: Option<u32>,
    /// `postgres-source`: pgbench's scale. Default: 64, or 1 with --quick.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    scale: Option<u32>,
    /// `postgres-source`: the length of each pgbench run. Default: 4, or 2 with --quick.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(2..=3600))]
    seconds: Option<u32>,
    /// `postgres-source`: kills in each of Patroni's cases, and of a server with its agent; 0 leaves these
    /// out. Default: 3, or 1 with --quick.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=99))]
    patroni_kills: Option<u32>,
}

impl Options {
    pub fn are_given(&self) -> bool {
        *self != Options::default()
    }
}

/// What all parts need.
struct Setup {
    bench: Bench,
    version: String,
    /// The directory of PostgreSQL's programs.
    bin: PathBuf,
    seconds: u32,
}

/// Measures the selected parts, with `kills` of the primary and `megabytes` of WAL in the large transaction.
///
/// # Errors
/// A side fails, or did not do its work.
pub async fn run(
    bench: Bench,
    options: &Options,
    (kills, megabytes): (u32, u64),
    report: &mut Report,
) -> Result<()> {
    report.engine("postgresql");
    let version = options.postgres_version.unwrap_or(18).to_string();
    let bin = xtask::servers::versions::postgresql(&version)?;
    let seconds = options.seconds.unwrap_or(bench.size(4, 2));
    let setup = Setup { bench, version, bin, seconds };
    let wanted = |part| options.part.is_empty() || options.part.contains(&part);
    let scale = options.scale.unwrap_or(bench.size(64, 1));
    for (part, network) in [(Part::Pgbench, throughput::LOOPBACK), (Part::Zones, throughput::ZONES)]
    {
        if wanted(part) {
            Box::pin(throughput::run(&setup, scale, &network, report)).await?;
        }
    }
    if wanted(Part::Failover) {
        let peer_kills = options.patroni_kills.unwrap_or(bench.size(3, 1));
        Box::pin(failover::run(&setup, kills, peer_kills, report)).await?;
    }
    if wanted(Part::LogSize) {
        Box::pin(log::size(&setup, report)).await?;
    }
    if wanted(Part::Memory) {
        Box::pin(log::memory(&setup, megabytes, report)).await?;
    }
    Ok(())
}

impl Setup {
    /// Starts a playground with these members.
    async fn start(&self, members: &[&str], report: &mut Report) -> Result<Cluster> {
        self.start_with(members, &[], report).await
    }

    async fn start_with(
        &self,
        members: &[&str],
        environment: &[(&str, PathBuf)],
        report: &mut Report,
    ) -> Result<Cluster> {
        let settings = SETTINGS.map(|(name, value)| format!("{name}={value}"));
        let mut arguments = [members, &["--postgres-version", &self.version]].concat();
        arguments.extend(settings.iter().flat_map(|line| ["--postgres-option", line.as_str()]));
        let cluster = Cluster::start_postgres_with(&arguments, environment).await?;
        report.server_version(Cluster::text(&cluster.source()?, "SHOW server_version").await?);
        Ok(cluster)
    }

    /// Creates pgbench's tables.
    async fn initialize(&self, primary: &Login, scale: u32) -> Result<()> {
        let arguments = ["--initialize", "--quiet", "--scale", &scale.to_string()];
        primary.run(&self.bin.join("pgbench"), &arguments).await.map(drop)
    }

    /// Runs pgbench's TPC-B-like script, and returns its output.
    async fn pgbench(&self, primary: &Login, clients: u32) -> Result<String> {
        let [clients, jobs, time] = [clients, clients.min(2), self.seconds].map(|n| n.to_string());
        let sizes = ["--client", &clients, "--jobs", &jobs, "--time", &time];
        let arguments = [&sizes[..], &["--no-vacuum", "--protocol=prepared"]].concat();
        primary.run(&self.bin.join("pgbench"), &arguments).await
    }
}

/// The superuser at each server, the primary first.
fn logins(cluster: &Cluster) -> Result<Vec<Login>> {
    let servers = [vec![cluster.source()?], cluster.replicas()?].concat();
    Ok(servers.iter().map(Login::of).collect())
}

/// Returns when all other servers have replayed the WAL that the first one has flushed.
async fn replayed(servers: &[Login]) -> Result<()> {
    let mut primary = Address::postgres(&servers[0]).open().await?;
    let end = primary.text("SELECT pg_current_wal_flush_lsn()").await?;
    let query = format!("SELECT greatest('{end}' - pg_last_wal_replay_lsn(), 0)");
    for standby in &servers[1..] {
        wait::until("a standby catches up", CATCH_UP_MAX, async || {
            // Each attempt connects: a recovery conflict can end a session, even one that is starting.
            let behind = Address::postgres(standby).open().await?.number(&query).await?;
            ensure!(behind == 0, "port {} is {behind} bytes behind", standby.port);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// `16 clients`.
fn clients(number: u32) -> String {
    format!("{number} client{}", if number == 1 { "" } else { "s" })
}
