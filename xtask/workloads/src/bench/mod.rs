//! `cargo xtask bench`: figures of ours and of the server's own replication, in one run.
//!
//! In: which bench, a server flavor, how many runs. Out: a table, and JSON with every single figure.
//! The sides take turns (A B A B …), each on fresh servers with the same options, and each must prove
//! that it did the work: the replicas equal the source at the end.
//!
//! Does not: compare with figures of another run or another machine, nor fail because an aim is
//! missed. Method and limits of each bench: `docs/reference/benchmarks.md`.

mod load;
mod peers;
mod apply;
mod binlog;
mod capture;
mod clusters;
mod commit;
mod delays;
mod external;
mod failover;
mod feed;
mod header;
mod host;
mod job;
mod lag;
mod log;
mod machine;
mod ours;
mod postgres;
mod postgres_source;
mod ranking;
mod reads;
mod report;
mod router;
mod scale;
mod seed;
mod side;
mod slow_member;
mod slowed;
mod statistics;
mod switchover;

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use tokio::signal::unix::{SignalKind, signal};

use crate::cluster::Flavor;
use machine::Machine;
use report::Report;
use xtask::servers;

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum What {
    /// A binlog read, stamped, compressed, checked and flushed; beside mariadb-binlog or mysqlbinlog.
    Capture,
    /// Single-row updates with 1, 16 and 64 threads; beside native semi-synchronous replication.
    Commit,
    /// A replica's catch-up on nine workloads; beside the native parallel replica and the last release.
    Apply,
    /// From COMMIT at the source until a replica shows it; beside native replication.
    Lag,
    /// Readers at a binlog port: backlog, delay, the source's commit rate and memory; beside readers at the source.
    Binlog,
    /// The log alone: appends, reading, finding, opening, bytes; beside the `raft-engine` crate.
    Log,
    /// Reads through the router; beside MySQL Router, and without any.
    Router,
    /// Reads of one's own writes at a replica, beside waiting for a GTID there; and what each level costs.
    Reads,
    /// From the death of the source's server until a write is acknowledged; beside Group Replication.
    Failover,
    /// For how long writes pause while the source hands over, and what clients are told.
    Switchover,
    /// Commits of five members, one of them 20 times slower: weighted logs beside equal ones.
    SlowMember,
    /// Whom the ranking names where one replica is slow; beside chance and the most advanced.
    Ranking,
    /// Seeding a replica under write load; beside mariadb-dump, and mydumper with myloader.
    Seed,
    /// A PostgreSQL replica's catch-up, lag, initial copy and memory; beside pg_chameleon and pgloader.
    Postgres,
    /// An external source: `mirror` beside a cluster's PostgreSQL replica, and `tail --source` beside Debezium.
    External,
    /// `tail --to` Kafka and a webhook; beside the same Kafka client alone, `tail` into a pipe, and Debezium.
    Destinations,
    /// `tail --to` Kafka with and without the cascade index, and its memory for 1 and 10 million child rows.
    Cascades,
    /// The first copy of `mirror`, beside pgloader; and that of 2,000 small tables.
    Mirror,
    /// The change feed's rate, delay and snapshot; beside mariadb-binlog or mysqlbinlog, and the dump tool.
    Feed,
    /// A PostgreSQL source: pgbench, failover, log size and memory; beside native quorum commit and Patroni.
    PostgresSource,
    /// Failover time, idle cost, inspection time and memory at one size and at ten times it.
    Scale,
    /// Several clusters: the commit wait, one's commits while another is down, and the merged feed's delay and cost.
    Clusters,
}

/// Options of `cargo xtask bench`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[arg(value_enum)]
    what: What,
    /// Server flavor; if not given, MariaDB, and MySQL for `log` and `destinations`, whose peers need it.
    #[arg(long, value_enum)]
    server: Option<Flavor>,
    /// How often each side is measured; what is shown is the median. Default: 5, or 3 for `postgres-source`.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=99))]
    runs: Option<u32>,
    /// How often the source is killed. `postgres-source`: 30 by default, or 2 with --quick. Elsewhere the same
    /// as --runs.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=99))]
    kills: Option<u32>,
    /// `failover`: the agent dies with the server, and nobody hears of it, as when a host is lost.
    #[arg(long)]
    host: bool,
    /// Write every figure here, too.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Small sizes: shows that the bench works. Its figures mean nothing.
    #[arg(long)]
    quick: bool,
    /// `reads` and `router`: measure only the figures that have a target, in about two minutes.
    #[arg(long)]
    targets: bool,
    /// `seed`, `postgres`, `mirror` and `external`: megabytes of rows to copy. Default: 2000, 400, 400 and 200, or a
    /// hundredth of that with --quick.
    /// `postgres-source`: megabytes of WAL in the large transaction. Default: 2000, or 20 with --quick.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    megabytes: Option<u64>,
    #[command(flatten)]
    commit: commit::Options,
    #[command(flatten)]
    apply: apply::Options,
    #[command(flatten)]
    feed: feed::Options,
    #[command(flatten)]
    postgres_source: postgres_source::Options,
    #[command(flatten)]
    scale_options: scale::Options,
}

/// What every bench needs to know.
#[derive(Debug, Clone, Copy)]
struct Bench {
    flavor: Flavor,
    runs: u32,
    quick: bool,
    /// The whole host is lost, not the server alone.
    host: bool,
}

impl Bench {
    /// The full size, or the small one.
    fn size<T>(self, full: T, quick: T) -> T {
        if self.quick { quick } else { full }
    }

    /// The options of every server on every side: room enough that neither the buffer pool nor the
    /// redo log decides, and no binlog of the replica's own on either side.
    fn server_options(self) -> Vec<&'static str> {
        let redo = match self.flavor {
            Flavor::Mariadb => "innodb_log_file_size=512M",
            Flavor::Mysql => "innodb_redo_log_capacity=512M",
        };
        let no_own_binlog = match self.flavor {
            Flavor::Mariadb => "log_slave_updates=OFF",
            Flavor::Mysql => "log_replica_updates=OFF",
        };
        let mut options = Vec::new();
        for line in ["innodb_buffer_pool_size=512M", redo, no_own_binlog] {
            options.extend(["--server-option", line]);
        }
        options
    }
}

/// Installs what is missing, builds, measures, prints.
///
/// # Errors
/// Something could not be done, or a side did not do its work.
pub fn run(args: &Args) -> Result<()> {
    ensure!(!args.host || args.what == What::Failover, "--host is for `bench failover`");
    ensure!(
        !args.commit.are_given() || args.what == What::Commit,
        "--profile is for `bench commit`"
    );
    ensure!(
        !args.apply.are_given() || args.what == What::Apply,
        "--workload and --transactions are for `bench apply`"
    );
    ensure!(!args.feed.are_given() || args.what == What::Feed, "--rows is for `bench feed`");
    ensure!(
        !args.targets || matches!(args.what, What::Reads | What::Router),
        "--targets is for `bench reads` and `bench router`"
    );
    ensure!(
        args.megabytes.is_none()
            || matches!(
                args.what,
                What::Seed | What::Postgres | What::Mirror | What::External | What::PostgresSource
            ),
        "--megabytes is for `bench seed`, `bench postgres`, `bench mirror`, `bench external` and `bench postgres-source`"
    );
    ensure!(
        !args.postgres_source.are_given() || args.what == What::PostgresSource,
        "--part, --postgres-version, --scale, --seconds and --patroni-kills are for `bench postgres-source`"
    );
    ensure!(
        !args.scale_options.are_given() || args.what == What::Scale,
        "--dimension, --size and --postgresql are for `bench scale`"
    );
    let flavor = match (args.what, args.server) {
        (What::Router, Some(Flavor::Mariadb)) if args.targets => {
            bail!("MySQL Router needs MySQL: leave --server away")
        }
        (What::Router, None) if args.targets => Flavor::Mysql,
        (What::PostgresSource, Some(_)) => {
            bail!("`bench postgres-source` takes no --server; use --postgres-version")
        }
        (What::Log, Some(Flavor::Mariadb)) => bail!("`bench log` needs MySQL: leave --server away"),
        (What::Cascades, Some(Flavor::Mysql)) => bail!("`bench cascades` needs MariaDB"),
        (What::Log, _) | (What::Destinations, None) => Flavor::Mysql,
        (_, flavor) => flavor.unwrap_or(Flavor::Mariadb),
    };
    // Without the tests' browser and client libraries. Each benchmark installs its own peers.
    servers::install(servers::Mysql::NotNow)?;
    if flavor == Flavor::Mysql {
        servers::installer(servers::Source::Mysql)?()?;
    }
    let runs = match args.what {
        What::PostgresSource => args.runs.unwrap_or(3),
        _ => args.runs.or(args.kills).unwrap_or(5),
    };
    let bench = Bench { flavor, runs, quick: args.quick, host: args.host };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.context("start the runtime")?;
    // On this thread: the clusters end with the thread that starts them.
    let report = runtime.block_on(until_interrupted(measure(args, bench)))?;
    println!("\n{report}");
    if let Some(file) = &args.json {
        let text = serde_json::to_string_pretty(&report).context("the report as JSON")?;
        std::fs::write(file, text + "\n").with_context(|| format!("write {}", file.display()))?;
        println!("every figure: {}", file.display());
    }
    Ok(())
}

fn name(what: What, bench: Bench) -> &'static str {
    match what {
        What::Failover if bench.host => "failover, host lost",
        _ => what.to_possible_value().map_or("", |value| value.get_name().to_owned().leak()),
    }
}

async fn measure(args: &Args, bench: Bench) -> Result<Report> {
    let what = args.what;
    let machine = Machine::describe().context("describe the machine")?;
    println!("{machine}");
    let name = name(what, bench);
    let mut report = Report::new(name, bench, machine);
    let megabytes = |usual, quick| args.megabytes.unwrap_or(bench.size(usual, quick));
    match what {
        What::Capture => Box::pin(capture::run(bench, &mut report)).await?,
        What::Commit => Box::pin(commit::run(bench, &args.commit, &mut report)).await?,
        What::Apply => Box::pin(apply::run(bench, &args.apply, &mut report)).await?,
        What::Lag => Box::pin(lag::run(bench, &mut report)).await?,
        What::Binlog => Box::pin(binlog::run(bench, &mut report)).await?,
        What::Log => Box::pin(log::run(bench, &mut report)).await?,
        What::Router => Box::pin(router::run(bench, args.targets, &mut report)).await?,
        What::Reads if args.targets => Box::pin(reads::targets(bench, &mut report)).await?,
        What::Reads => Box::pin(reads::run(bench, &mut report)).await?,
        What::Failover => Box::pin(failover::run(bench, &mut report)).await?,
        What::Switchover => Box::pin(switchover::run(bench, &mut report)).await?,
        What::Ranking => Box::pin(ranking::run(bench, &mut report)).await?,
        What::Seed => Box::pin(seed::run(bench, megabytes(2000, 20), &mut report)).await?,
        What::Postgres => Box::pin(postgres::run(bench, megabytes(400, 4), &mut report)).await?,
        What::External => Box::pin(external::run(bench, megabytes(200, 2), &mut report)).await?,
        What::Cascades => Box::pin(external::cascades::run(bench, &mut report)).await?,
        What::Destinations => Box::pin(external::destinations::run(bench, &mut report)).await?,
        What::Mirror => {
            Box::pin(external::first_copy::run(bench, megabytes(400, 4), &mut report)).await?
        }
        What::Feed => Box::pin(feed::run(bench, &args.feed, &mut report)).await?,
        What::PostgresSource => {
            let kills = args.kills.unwrap_or(bench.size(30, 2));
            let sizes = (kills, megabytes(2000, 20));
            Box::pin(postgres_source::run(bench, &args.postgres_source, sizes, &mut report))
                .await?;
        }
        What::Scale => Box::pin(scale::run(bench, &args.scale_options, &mut report)).await?,
        What::Clusters => Box::pin(clusters::run(bench, &mut report)).await?,
        What::SlowMember => Box::pin(slow_member::run(bench, &mut report)).await?,
    }
    Ok(report)
}

/// An interrupted bench drops what it has, so that clusters end and folders go.
async fn until_interrupted<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let mut interrupt = signal(SignalKind::interrupt()).context("listen for SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
    tokio::select! {
        done = work => done,
        _ = interrupt.recv() => bail!("interrupted"),
        _ = terminate.recv() => bail!("terminated"),
    }
}
