//! `scale`: what grows with the size of a server.
//!
//! Each dimension has a cluster of its own, which is measured at a tenth of the size and at the whole.

mod against_native;
mod grow;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::ValueEnum;
use plimsoll_driver::{Signal, children, send};

use super::failover::{PAUSE, SOON};
use super::report::{Aim, Report};
use super::side::all_caught_up;
use super::{Bench, ours};
use crate::bench::load::writers::{self, Book, Writers};
use crate::cluster::{Cluster, Flavor, Server, program};
use crate::postgres::Login;
use crate::session::Address;

const SMALL: &str = "a tenth";
const LARGE: &str = "full size";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Dimension {
    /// Tables, 100 to a schema. Default: 50,000.
    Tables,
    /// Views, triggers and routines. Default: 9,000.
    Objects,
    /// Accounts, each with a grant. Default: 5,000.
    Accounts,
    /// Idle connections at each server. Default: 1,000.
    Connections,
    /// Segments of the log. Default: 4,000.
    Segments,
    /// Megabytes in the last transaction. Default: 500.
    Transaction,
    /// One ALTER TABLE for each tenant, against native replication. Default: 1,000 tenants.
    Migration,
    /// How long one large transaction stalls other commits, against native semi-sync. Default: 500 MB.
    Stall,
}

impl Dimension {
    fn default_size(self) -> u32 {
        match self {
            Dimension::Tables => 50_000,
            Dimension::Objects => 9000,
            Dimension::Accounts => 5000,
            Dimension::Segments => 4000,
            Dimension::Connections | Dimension::Migration => 1000,
            Dimension::Transaction | Dimension::Stall => 500,
        }
    }
}

/// Options of `cargo xtask bench scale`.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
#[group(id = "scale-options")]
pub struct Options {
    /// `scale`: measure only these. Default: all.
    #[arg(long, value_enum, value_delimiter = ',')]
    dimension: Vec<Dimension>,
    /// `scale`: the full size, instead of the dimension's default.
    #[arg(long, value_name = "N", requires = "dimension", value_parser = clap::value_parser!(u32).range(10..=1_000_000))]
    size: Option<u32>,
    /// `scale`: with a PostgreSQL source, which has no `migration` and `stall`.
    #[arg(long, conflicts_with = "server")]
    postgresql: bool,
}

impl Options {
    pub fn are_given(&self) -> bool {
        *self != Options::default()
    }
}

/// Measures the selected dimensions.
///
/// # Errors
/// A cluster fails, or has lost a write.
pub async fn run(bench: Bench, options: &Options, report: &mut Report) -> Result<()> {
    let all =
        if options.dimension.is_empty() { Dimension::value_variants() } else { &options.dimension };
    for &dimension in all {
        let size = options.size.unwrap_or(dimension.default_size() / bench.size(1, 50));
        match dimension {
            Dimension::Migration | Dimension::Stall if options.postgresql => {
                ensure!(
                    options.dimension.is_empty(),
                    "`migration` and `stall` need MySQL or MariaDB"
                );
            }
            Dimension::Migration => {
                Box::pin(against_native::migration(bench, size, report)).await?
            }
            Dimension::Stall => Box::pin(against_native::stall(bench, size, report)).await?,
            _ => {
                let rig =
                    Box::pin(Rig::start(bench, options.postgresql, (dimension, size), report))
                        .await?;
                Box::pin(rig.run(report)).await?;
            }
        }
    }
    Ok(())
}

/// Three servers and their clients.
struct Rig {
    bench: Bench,
    is_postgres: bool,
    dimension: Dimension,
    size: u32,
    cluster: Cluster,
    writers: Writers,
}

impl Rig {
    async fn start(
        bench: Bench,
        is_postgres: bool,
        (dimension, size): (Dimension, u32),
        report: &mut Report,
    ) -> Result<Rig> {
        let option = if is_postgres { "--postgres-option" } else { "--server-option" };
        let connections = format!("max_connections={}", size + 100);
        let mut arguments = vec!["--replicas", "2"];
        match dimension {
            Dimension::Connections => arguments.extend([option, &connections]),
            Dimension::Segments => arguments.extend(["--agent-option", "segment = \"64KiB\""]),
            // These only make it quick to create many tables.
            Dimension::Tables | Dimension::Objects if !is_postgres => {
                arguments.extend([
                    option,
                    "innodb_file_per_table=0",
                    option,
                    "innodb_stats_persistent=0",
                ]);
                arguments.extend(
                    [option, "debug-no-sync"].iter().filter(|_| bench.flavor == Flavor::Mariadb),
                );
            }
            _ => {}
        }
        let (cluster, writers);
        if is_postgres {
            arguments.extend([option, "dynamic_shared_memory_type=mmap"]);
            cluster = Cluster::start_postgres(&arguments).await?;
            report.engine("postgresql");
            report.server_version(Cluster::text(&cluster.source()?, "SHOW server_version").await?);
            let primary =
                Address::primary_of(&cluster.servers()?.iter().map(Login::of).collect::<Vec<_>>());
            writers::create_in_postgres(&primary).await?;
            writers = Writers::start(&[primary]);
        } else {
            arguments.extend(bench.server_options().into_iter().chain(["--routers", "1"]));
            cluster = Cluster::start(bench.flavor, &arguments).await?;
            writers = Writers::at_router(&cluster, report).await?;
        }
        writers.write(false);
        Ok(Rig { bench, is_postgres, dimension, size, cluster, writers })
    }

    async fn run(self, report: &mut Report) -> Result<()> {
        let name = format!("{:?} ({})", self.dimension, self.size).to_lowercase();
        let [failover, idle, doctor, memory] =
            ["failover", "idle CPU of the cluster", "doctor", "an agent's peak memory"]
                .map(|what| format!("{name}: {what}"));
        for (side, range) in [(SMALL, 0..self.size / 10), (LARGE, self.size / 10..self.size)] {
            println!("{name}: growing to {}", range.end);
            let growing = Box::pin(async {
                self.grow(range.clone()).await?;
                for _ in 0..self.bench.runs {
                    report.add(side, &doctor, "ms", self.doctor().await?);
                }
                for run in 0..self.bench.runs {
                    let _open = self.connections(range.end).await?;
                    // Also the pause between two promotions.
                    let used = self.idle(PAUSE).await?;
                    report.add(side, &idle, "% of a core", used);
                    let took = self.failover().await?;
                    println!("{} of {}: writable after {took:.0} ms", run + 1, self.bench.runs);
                    report.add(side, &failover, "ms", took);
                }
                Ok(())
            });
            let peak = self.peak_memory(growing).await?;
            report.add(side, &memory, "MiB", peak);
        }
        report.compare(&failover, LARGE, SMALL, Aim::AtMost(1.5))?;
        for what in [&idle, &doctor, &memory] {
            report.compare(what, LARGE, SMALL, Aim::AtMost(10.0))?;
        }
        let book = self.writers.stop().await?;
        all_caught_up(&self.cluster).await?;
        book.check_at(
            report,
            LARGE,
            &self.cluster.servers()?.iter().map(Address::of).collect::<Vec<_>>(),
        )
        .await?;
        Book::judge(report, LARGE)?;
        // With so many files, an orderly end takes longer than the driver waits.
        drop(self.cluster);
        Ok(())
    }

    /// Without mapped files, which the kernel can take back.
    async fn peak_memory(&self, mut work: impl Future<Output = Result<()>> + Unpin) -> Result<f64> {
        let (servers, mut peak) = (self.cluster.servers()?, 0.0);
        loop {
            for server in &servers {
                peak = ours::anonymous_memory(server.agent.pid)?.max(peak);
            }
            if let Ok(done) = tokio::time::timeout(Duration::from_millis(100), &mut work).await {
                return done.map(|()| peak);
            }
        }
    }

    async fn idle(&self, time: Duration) -> Result<f64> {
        let before = self.cluster.processor()?;
        tokio::time::sleep(time).await;
        Ok(100.0 * self.cluster.processor()?.saturating_sub(before).div_duration_f64(time))
    }

    /// Milliseconds for the checks that `init` and `join` run too.
    async fn doctor(&self) -> Result<f64> {
        let config =
            self.cluster.dir().join(format!("conf/{}-agent.toml", self.cluster.source()?.name));
        let (began, mut doctor) = (Instant::now(), std::process::Command::new(program()));
        doctor.args(["doctor", "--config"]).arg(config);
        let done = tokio::task::spawn_blocking(move || doctor.output()).await??;
        // In a playground of root, it finds that PostgreSQL's user cannot enter the directory.
        let has_summary = String::from_utf8_lossy(&done.stdout).contains("\n1 wrong, ");
        ensure!(
            done.status.success() || self.is_postgres && has_summary,
            "doctor: {}",
            String::from_utf8_lossy(&[done.stdout, done.stderr].concat())
        );
        Ok(began.elapsed().as_secs_f64() * 1e3)
    }

    /// PostgreSQL's processes for the connections that never ran a statement.
    async fn idle_backends(&self, server: &Server) -> Result<BTreeSet<u32>> {
        if !self.is_postgres {
            return Ok(BTreeSet::new());
        }
        let query = "SELECT coalesce(string_agg(pid::text, ' '), '') FROM pg_stat_activity \
                     WHERE backend_type = 'client backend' AND query = ''";
        Cluster::text(server, query).await?.split_whitespace().map(|pid| Ok(pid.parse()?)).collect()
    }

    /// Milliseconds from the kill of the source to the next acknowledged write. Returns when it has rejoined.
    async fn failover(&self) -> Result<f64> {
        let (old, writers) = (self.cluster.source()?, &self.writers);
        let (pid, idle) = (self.cluster.pid_of(&old.name)?, self.idle_backends(&old).await?);
        // They end after the measurement. On the source's own host, that takes no time from the successor.
        idle.iter().try_for_each(|&backend| send(backend, Signal::Stop))?;
        writers.write(true);
        writers.first_after(Instant::now(), SOON).await?;
        tokio::time::sleep(Duration::from_millis(300)).await;
        // With thousands of processes on the host, this search takes as long as a failover.
        let backends = children(pid);
        let began = Instant::now();
        send(pid, Signal::Stop)?;
        for child in backends.into_iter().filter(|child| !idle.contains(child)) {
            // It may have just exited.
            drop(send(child, Signal::Kill));
        }
        send(pid, Signal::Kill)?;
        let writable = writers.first_after(Instant::now(), SOON).await;
        idle.iter().for_each(|&backend| drop(send(backend, Signal::Kill)));
        let took = writable? - began;
        writers.write(false);
        self.cluster.successor(&old.name, SOON).await?;
        self.cluster.restart(&old.name).await?;
        self.cluster.follows(&old.name, SOON).await?;
        all_caught_up(&self.cluster).await?;
        Ok(took.as_secs_f64() * 1e3)
    }
}
