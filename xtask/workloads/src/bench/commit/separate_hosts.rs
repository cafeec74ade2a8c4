//! Commits as if each server had its own host: with network and disk delays, and without the replicas' apply work.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::super::delays::{Delays, Disk};
use super::super::report::{Aim, Report};
use super::super::side::{self, Running, Side};
use super::super::{Bench, ours};
use super::{Phase, THREADS, figure, load};
use crate::bench::load::sysbench::SCHEMA;
use crate::bench::peers::native;
use crate::cluster::{Cluster, processor_of};

/// New clusters use TLS.
const OURS: Side = Side::Ours;
/// The aims are against the first. The second is as durable as we are.
const NATIVE: [Side; 2] = [Side::SemiSync, Side::SemiSyncFlushed];
const UNIFORM: &[&str] = &["--rand-type=uniform"];
const CPU: &str = "three agents' CPU per commit";
const WAKE_UPS: &str = "idle wake-ups a second, three agents and a coordinator";

pub struct Hosts {
    pub name: &'static str,
    pub round_trip: Duration,
    /// Added to each flush.
    pub flush: Duration,
    /// Our rate divided by the native one, for each of [`THREADS`].
    pub aims: [f64; 3],
}

impl Hosts {
    pub async fn compare(&self, bench: Bench, report: &mut Report) -> Result<()> {
        // With slow flushes, the aims are for quorum durability.
        let aimed = if self.flush.is_zero() { OURS } else { Side::QuorumDurability };
        let mut sides = vec![aimed, OURS];
        sides.dedup();
        sides.extend(NATIVE);
        sides.extend(self.measures_cost().then_some(Side::Released));
        for run in 1..=bench.runs {
            for &side in &sides {
                println!("{}, run {run} of {}: {}", self.name, bench.runs, side.name());
                Box::pin(self.run(bench, side, report)).await?;
            }
        }
        for (threads, aim) in THREADS.into_iter().zip(self.aims) {
            for &side in sides.iter().filter(|side| !NATIVE.contains(side)) {
                let aim = if side == aimed { Aim::AtLeast(aim) } else { Aim::None };
                for (peer, aim) in NATIVE.into_iter().zip([aim, Aim::None]) {
                    report.compare(&self.figure(threads), side.name(), peer.name(), aim)?;
                }
            }
            if self.measures_cost() {
                let aim = if threads <= 16 { Aim::AtMost(0.65) } else { Aim::None };
                report.compare(
                    &format!("{}, {CPU}", self.figure(threads)),
                    OURS.name(),
                    Side::Released.name(),
                    aim,
                )?;
            }
        }
        if self.measures_cost() {
            report.hold(WAKE_UPS, OURS.name(), Aim::AtMost(300.0))?;
        }
        Ok(())
    }

    /// Delays would add their own processor time.
    fn measures_cost(&self) -> bool {
        self.round_trip.is_zero()
    }

    fn figure(&self, threads: u32) -> String {
        format!("{}, {}", self.name, figure(threads))
    }

    async fn run(&self, bench: Bench, side: Side, report: &mut Report) -> Result<()> {
        let (mut delays, is_native) = (Delays::build()?, NATIVE.contains(&side));
        let running = side.start_with(bench, None, &delays.environment()).await?;
        let (cluster, source, replicas) =
            (running.cluster(), running.source()?, running.replicas()?);
        report.server_version(Cluster::text(&source, "SELECT VERSION()").await?);
        running.create_schema().await?;
        load(bench, &source, 1).prepare().await?;
        running.caught_up().await?;
        if self.measures_cost() && !is_native {
            report.add(side.name(), WAKE_UPS, "", idle_wake_ups(cluster, bench.size(5, 1)).await?);
        }

        match is_native {
            _ if self.round_trip.is_zero() => {}
            true => delays.add_link(source.port, self.round_trip).map(drop)?,
            false => delays.add_member_links(cluster, self.round_trip)?,
        }
        let mut locks = Vec::new();
        match is_native {
            true => native::receive_only(bench.flavor, &source, &replicas).await?,
            false => locks = restart_agents_and_block_appliers(&running).await?,
        }
        delays.set_disk(Disk::Flush, self.flush)?;
        for threads in THREADS {
            self.measure(bench, side, (&running, threads), report).await?;
        }
        delays.set_disk(Disk::Flush, Duration::ZERO)?;

        for lock in locks {
            lock.disconnect().await?;
        }
        for replica in replicas.iter().filter(|_| is_native) {
            native::flush_commits(replica, false).await?;
            native::start(bench.flavor, replica).await?;
        }
        running.caught_up().await?;
        running.waited().await?;
        running.all_equal().await?;
        running.end().await
    }

    async fn measure(
        &self,
        bench: Bench,
        side: Side,
        (running, threads): (&Running, u32),
        report: &mut Report,
    ) -> Result<()> {
        let source = running.source()?;
        let (load, name, what) = (load(bench, &source, threads), side.name(), self.figure(threads));
        let has_agents = !NATIVE.contains(&side);
        let agents_cpu = || -> Result<Duration> {
            let servers = running.cluster().servers()?.into_iter().filter(|_| has_agents);
            servers.map(|server| processor_of(server.agent.pid)).sum()
        };
        Phase::WarmUp.run(bench, load, UNIFORM).await?;
        let before = agents_cpu()?;
        let outcome = Phase::Counted.run(bench, load, UNIFORM).await?;
        let cpu = agents_cpu()? - before;
        if side == Side::QuorumDurability {
            side::is_relaxed(&source).await?;
        }
        // A commit takes a round trip and at least one flush. The histogram's buckets are 4% apart.
        let least = (self.round_trip + self.flush).as_secs_f64() * 1e3;
        ensure!(outcome.p50_ms * 1.04 >= least, "{name}: the delays do not reach the commits");
        report.add(name, &what, "tps", outcome.per_second);
        report.add(name, &format!("{what}, p50"), "ms", outcome.p50_ms);
        report.add(name, &format!("{what}, p99"), "ms", outcome.p99_ms);
        if has_agents {
            let each = cpu.as_secs_f64() * 1e6 / outcome.transactions as f64;
            report.add(name, &format!("{what}, {CPU}"), "us", each);
        }
        Ok(())
    }
}

/// Counts how often their threads go to sleep. A thread that ends meanwhile is missed.
async fn idle_wake_ups(cluster: &Cluster, seconds: u32) -> Result<f64> {
    let agents = cluster.servers()?.into_iter().map(|server| server.agent.pid);
    let pids: Vec<u32> = agents.chain([cluster.pid_of("coordinator-1")?]).collect();
    let count = |thread: PathBuf| {
        let status = std::fs::read_to_string(thread.join("status")).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        Some((thread, line.trim().parse::<u32>().ok()?))
    };
    let counts = || -> BTreeMap<PathBuf, u32> {
        let threads = pids.iter().flat_map(|pid| std::fs::read_dir(format!("/proc/{pid}/task")));
        threads.flatten().filter_map(|thread| count(thread.ok()?.path())).collect()
    };
    tokio::time::sleep(Duration::from_secs(seconds.min(3).into())).await;
    let before = counts();
    tokio::time::sleep(Duration::from_secs(seconds.into())).await;
    let new = counts().into_iter().map(|(thread, now)| now - before.get(&thread).unwrap_or(&0));
    Ok(f64::from(new.sum::<u32>()) / f64::from(seconds))
}

/// The restart renews their connections. The replicas stay promotable, and apply when the returned sessions end.
async fn restart_agents_and_block_appliers(running: &Running) -> Result<Vec<Conn>> {
    ours::restart_agents(running.cluster()).await?;
    plimsoll_driver::wait::until("the source commits again", Duration::from_secs(60), async || {
        running.caught_up().await
    })
    .await?;
    let mut locks = Vec::new();
    for replica in running.replicas()? {
        let mut lock = Cluster::connect(&replica).await?;
        lock.query_drop(format!("LOCK TABLES {SCHEMA}.sbtest1 READ")).await?;
        locks.push(lock);
    }
    Ok(locks)
}
