//! A cluster whose replica lacks a backlog, and can be reset to that state for each side.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use plimsoll_driver::{Signal, end_with_this_thread, exists, wait};

use super::super::delays::{Delays, Disk};
use super::super::ours::APPLIER_LOCK;
use super::super::side::{self, CATCH_UP_MAX, Checksums};
use super::super::{Bench, ours};
use super::projection::Proxy;
use super::workload::Workload;
use crate::bench::load::sysbench::SCHEMA;
use crate::bench::peers::native::{self, Follow};
use crate::cluster::{Cluster, Flavor, Server, get, processor_of, program};

const REPLICA: &str = "s2";
const REPLICA_AGENT: &str = "s2-agent";
const SOURCE_AGENT: &str = "s1-agent";
/// Added to each page read of the disk-bound workload, as on a network volume.
const READ_DELAY: Duration = Duration::from_micros(500);
const BACKUP_LOCK: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(2);

/// Who applies the backlog.
#[derive(Debug, Clone, Copy)]
pub enum Applier<'a> {
    /// An agent of this program, which chooses the number of sessions itself.
    Agent(&'a Path),
    /// Our agent with this value of `PLIMSOLL_APPLY_SESSIONS`, through a [`Proxy`].
    Projected(&'a str),
    /// Our agent with this value of `PLIMSOLL_APPLY_SESSIONS`, or none, after its first batch has waited for a lock.
    Unlocked(Option<&'a str>),
    /// With this many parallel workers.
    Native(u32),
}

/// What applying the backlog took.
#[derive(Default)]
pub struct Cost {
    pub transactions: f64,
    pub time: Duration,
    pub server_cpu: Duration,
    pub agent_cpu: Duration,
    pub busiest_thread: Duration,
    pub agent_mebibytes: f64,
    pub page_reads: u64,
    pub proxy: Option<Proxy>,
}

pub struct Backlog {
    cluster: Cluster,
    flavor: Flavor,
    /// The cluster has quorum durability.
    relaxed: bool,
    slow_reads: Option<Delays>,
    transactions: u64,
    /// The source's GTID position before the backlog.
    start: String,
    /// The source's tables after it.
    checksums: Checksums,
}

impl Backlog {
    /// Starts a cluster, loads the tables, saves the replica's data directory, and writes the backlog.
    pub async fn write(bench: Bench, workload: Workload, transactions: u32) -> Result<Backlog> {
        let flavor = bench.flavor;
        let slow_reads = workload.is_disk_bound().then(Delays::build).transpose()?;
        let environment = slow_reads.as_ref().map(Delays::environment).unwrap_or_default();
        let mut arguments = bench.server_options();
        // In observe mode the source commits without its agent, which is faster.
        arguments.extend(["--observe", "--promote", "manual"]);
        // A replica that writes a binlog is relaxed only beside one that does not.
        let relaxed = workload == Workload::ReplicaBinlog;
        if !relaxed {
            arguments.extend(["--replicas", "1", "--witnesses", "1"]);
        }
        let cluster = Cluster::start_with(flavor, &arguments, &environment).await?;
        if workload.has_binlog() {
            // The last table is [agent.server].
            ours::edit(&cluster, "s2-agent.toml", |text| text + "replica_binlog = true\n")?;
            cluster.restart(REPLICA_AGENT).await?;
        }
        let source = cluster.source()?;
        workload.prepare(bench, &source).await?;
        side::all_caught_up(&cluster).await?;
        let start = native::position(flavor, &source).await?;
        for agent in [REPLICA_AGENT, SOURCE_AGENT] {
            cluster.signal(agent, Signal::Kill).await?;
        }
        save_replica(&cluster).await?;
        ours::edit(&cluster, "s2.cnf", |text| {
            text + "innodb_buffer_pool_load_at_startup=OFF\n" + &workload.replica_options(flavor)
        })?;
        native::flush_commits(&source, false).await?;
        let transactions = workload.write(bench, &source, transactions).await?;
        native::flush_commits(&source, true).await?;
        cluster.restart(SOURCE_AGENT).await?;
        // In observe mode, a token waits until the log has the whole binlog.
        let token = async || Cluster::token(&source).await;
        wait::until("the source's log has the backlog", CATCH_UP_MAX, token).await?;
        if relaxed {
            side::ours_caught_up(&source, &cluster.server("s3")?).await?;
            cluster.subcommand(&["protect", "on"]).await?;
            cluster.subcommand(&["durability", "quorum"]).await?;
        }
        let checksums = side::checksums(&source, SCHEMA).await?;
        Ok(Backlog { cluster, flavor, relaxed, slow_reads, transactions, start, checksums })
    }

    pub async fn server_version(&self) -> Result<String> {
        Cluster::text(&self.cluster.source()?, "SELECT VERSION()").await
    }

    /// Resets the replica, has `applier` work off the backlog, and checks the result.
    pub async fn apply(&self, applier: Applier<'_>) -> Result<Cost> {
        let (source, replica) = (self.cluster.source()?, self.restore_replica().await?);
        let cost = match applier {
            Applier::Agent(program) => {
                self.ours(&source, &replica, self.agent(program), Duration::ZERO).await?
            }
            Applier::Unlocked(sessions) => {
                let mut agent = self.agent(&program());
                agent.envs(sessions.map(|sessions| ("PLIMSOLL_APPLY_SESSIONS", sessions)));
                self.ours(&source, &replica, agent, BACKUP_LOCK).await?
            }
            Applier::Projected(sessions) => {
                let [socket, usual, config] =
                    ["proxy", "conf/s2-agent.toml", "conf/projected.toml"]
                        .map(|name| self.cluster.dir().join(name));
                // Through the proxy, MySQL accepts only a password that a direct login has put into its cache.
                Command::new(program()).args(["doctor", "--config"]).arg(&usual).output()?;
                let proxy = Proxy::start(&socket, (replica.port, replica.pid))?;
                // The last table is [agent.server].
                std::fs::write(
                    &config,
                    format!("{}socket = {socket:?}\n", std::fs::read_to_string(usual)?),
                )?;
                let mut agent = Command::new(program());
                agent
                    .args(["agent", "--config"])
                    .arg(config)
                    .env("PLIMSOLL_APPLY_SESSIONS", sessions);
                Cost {
                    proxy: Some(proxy),
                    ..self.ours(&source, &replica, agent, Duration::ZERO).await?
                }
            }
            Applier::Native(workers) => self.native(&source, &replica, workers).await?,
        };
        let found = side::checksums(&replica, SCHEMA).await?;
        ensure!(
            found == self.checksums,
            "the replica has {found:?}, the source {:?}",
            self.checksums
        );
        self.cluster.signal(REPLICA, Signal::Kill).await?;
        Ok(cost)
    }

    pub async fn end(self) -> Result<()> {
        self.cluster.end().await
    }

    fn agent(&self, program: &Path) -> Command {
        let mut agent = Command::new(program);
        agent.args(["agent", "--config"]).arg(self.cluster.dir().join("conf/s2-agent.toml"));
        agent
    }

    async fn restore_replica(&self) -> Result<Server> {
        let (data, saved) = directories(&self.cluster);
        std::fs::remove_dir_all(&data).with_context(|| format!("remove {}", data.display()))?;
        copy(&saved, &data)?;
        self.cluster.restart(REPLICA).await?;
        let replica = self.cluster.server(REPLICA)?;
        if self.slow_reads.is_none() {
            read_all_indexes(&replica).await?;
        }
        Ok(replica)
    }

    /// Timed from the moment that the applier gets its lock. A replica is relaxed only while its applier runs, so that one
    /// waits for the table of its first statement instead. With `locked`, it is timed from the end of a table lock that lasts so long.
    async fn ours(
        &self,
        source: &Server,
        replica: &Server,
        mut agent: Command,
        locked: Duration,
    ) -> Result<Cost> {
        let mut conn = Cluster::connect(replica).await?;
        let (lock, unlock) = match self.relaxed {
            true => ("LOCK TABLES plimsoll.intent READ".to_owned(), "UNLOCK TABLES".to_owned()),
            false => (
                format!("DO GET_LOCK({APPLIER_LOCK}, 0)"),
                format!("DO RELEASE_LOCK({APPLIER_LOCK})"),
            ),
        };
        conn.query_drop(lock).await?;
        agent
            .stdout(Stdio::null())
            .stderr(File::create(self.cluster.dir().join("measured-agent.log"))?);
        end_with_this_thread(&mut agent);
        let mut agent = tokio::process::Command::from(agent).kill_on_drop(true).spawn()?;
        let status = async |server: &Server| get(&server.agent.http, "/v1/status").await;
        let end = status(source).await?["released"]["lsn"].as_u64().context("no commit point")?;
        wait::until("the replica's log has the backlog", CATCH_UP_MAX, async || {
            ensure!(status(replica).await?["visible"].as_u64() >= Some(end), "not yet");
            if self.relaxed { side::is_relaxed(replica).await } else { Ok(()) }
        })
        .await?;
        sync()?;
        let mut backup = Cluster::connect(replica).await?;
        if !locked.is_zero() {
            backup.query_drop(format!("LOCK TABLES {SCHEMA}.sbtest1 READ")).await?;
        }
        conn.query_drop(unlock).await?;
        let (is_free, until) =
            (format!("SELECT IS_FREE_LOCK({APPLIER_LOCK})"), Instant::now() + CATCH_UP_MAX);
        while conn.query_first(&is_free).await? == Some(true) {
            ensure!(Instant::now() < until, "the applier does not start");
            tokio::time::sleep(POLL).await;
        }
        tokio::time::sleep(locked).await;
        backup.query_drop("UNLOCK TABLES").await?;
        let pid = agent.id().context("the agent has ended")?;
        let (before, threads) = (processor_of(pid)?, thread_times(pid)?);
        let cost = self.measure(replica, side::ours_caught_up(source, replica)).await?;
        let (agent_cpu, agent_mebibytes) = (processor_of(pid)? - before, ours::peak_memory(pid)?);
        let used = |(thread, time)| time - threads.get(&thread).copied().unwrap_or_default();
        let busiest_thread = thread_times(pid)?.into_iter().map(used).max().unwrap_or_default();
        agent.kill().await?;
        Ok(Cost { agent_cpu, busiest_thread, agent_mebibytes, ..cost })
    }

    /// Timed from the start of the SQL thread.
    async fn native(&self, source: &Server, replica: &Server, workers: u32) -> Result<Cost> {
        let how = Follow { semi_sync: false, flush_relay_log: false, workers: Some(workers) };
        native::set_position(self.flavor, replica, &self.start).await?;
        native::configure(self.flavor, source, replica, how).await?;
        native::fill_relay_log(self.flavor, source, replica, CATCH_UP_MAX).await?;
        sync()?;
        self.measure(replica, async {
            native::start(self.flavor, replica).await?;
            native::caught_up(self.flavor, source, replica, CATCH_UP_MAX).await
        })
        .await
    }

    async fn measure(
        &self,
        replica: &Server,
        work: impl Future<Output = Result<()>>,
    ) -> Result<Cost> {
        let began = Instant::now();
        let reads = || Cluster::number(replica, "SHOW GLOBAL STATUS LIKE 'Innodb_pages_read'");
        let slow = |by| self.slow_reads.as_ref().map_or(Ok(()), |all| all.set_disk(Disk::Read, by));
        slow(READ_DELAY)?;
        let (cpu_before, reads_before) = (processor_of(replica.pid)?, reads().await?);
        work.await?;
        let (time, server_cpu) = (began.elapsed(), processor_of(replica.pid)? - cpu_before);
        slow(Duration::ZERO)?;
        let (transactions, page_reads) = (self.transactions as f64, reads().await? - reads_before);
        Ok(Cost { transactions, time, server_cpu, page_reads, ..Cost::default() })
    }
}

/// The processor time of each of the process's threads.
fn thread_times(pid: u32) -> Result<BTreeMap<PathBuf, Duration>> {
    let time = |thread: PathBuf| {
        let text = std::fs::read_to_string(thread.join("schedstat")).ok()?;
        Some((thread, Duration::from_nanos(text.split(' ').next()?.parse().ok()?)))
    };
    Ok(std::fs::read_dir(format!("/proc/{pid}/task"))?
        .filter_map(|entry| time(entry.ok()?.path()))
        .collect())
}

/// The replica's data directory, and its saved copy.
fn directories(cluster: &Cluster) -> (PathBuf, PathBuf) {
    (cluster.dir().join(REPLICA), cluster.home().join("saved"))
}

/// Shuts the replica's server down cleanly, and copies its data directory.
async fn save_replica(cluster: &Cluster) -> Result<()> {
    let pid = cluster.pid_of(REPLICA)?;
    cluster.signal(REPLICA, Signal::Terminate).await?;
    wait::until("the replica's server shuts down", CATCH_UP_MAX, async || {
        ensure!(!exists(pid), "it still runs");
        Ok(())
    })
    .await?;
    let (data, saved) = directories(cluster);
    copy(&data, &saved)
}

/// Without holes, which would make the server's writes allocate blocks.
fn copy(from: &Path, to: &Path) -> Result<()> {
    let mut cp = Command::new("cp");
    let status = cp.args(["-a", "--sparse=never", "--reflink=never"]).args([from, to]).status();
    ensure!(status.context("start cp")?.success(), "cannot copy {}", from.display());
    Ok(())
}

/// Flushes the page cache's dirty pages, so that the preparation does not slow the measurement.
fn sync() -> Result<()> {
    ensure!(Command::new("sync").status().context("start sync")?.success(), "sync failed");
    Ok(())
}

/// Loads the tables into the buffer pool.
async fn read_all_indexes(replica: &Server) -> Result<()> {
    let mut conn = Cluster::connect(replica).await?;
    let indexes: Vec<(String, String, String)> = conn
        .query(format!(
            "SELECT TABLE_NAME, INDEX_NAME, COLUMN_NAME FROM information_schema.STATISTICS \
             WHERE TABLE_SCHEMA = '{SCHEMA}' AND SEQ_IN_INDEX = 1"
        ))
        .await?;
    for (table, index, column) in indexes {
        let scan = format!("SELECT SUM({column}) FROM {SCHEMA}.{table} FORCE INDEX (`{index}`)");
        conn.query_drop(scan).await?;
    }
    Ok(conn.disconnect().await?)
}
