//! Commits as if each server had its own host: with network and disk delays, and without the replicas' apply work.

use std::time::Duration;

use anyhow::{Result, ensure};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use plimsoll_driver::Signal;

use super::super::delays::{Delays, Disk};
use super::super::ours::APPLIER_LOCK;
use super::super::report::{Aim, Report};
use super::super::side::{Running, Side};
use super::super::{Bench, native};
use super::{Phase, THREADS, figure, load};
use crate::cluster::{Cluster, processor_of};

/// New clusters use TLS.
const OURS: Side = Side::Encrypted;
const NATIVE: Side = Side::SemiSync;
const UNIFORM: &[&str] = &["--rand-type=uniform"];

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
        for run in 1..=bench.runs {
            for side in [OURS, NATIVE] {
                println!("{}, run {run} of {}: {}", self.name, bench.runs, side.name());
                Box::pin(self.run(bench, side, report)).await?;
            }
        }
        for (threads, aim) in THREADS.into_iter().zip(self.aims) {
            report.compare(&self.figure(threads), OURS.name(), NATIVE.name(), Aim::AtLeast(aim))?;
        }
        Ok(())
    }

    fn figure(&self, threads: u32) -> String {
        format!("{}, {}", self.name, figure(threads))
    }

    async fn run(&self, bench: Bench, side: Side, report: &mut Report) -> Result<()> {
        let mut delays = Delays::build()?;
        let running = side.start_with(bench, None, &delays.environment()).await?;
        let (cluster, source, replicas) =
            (running.cluster(), running.source()?, running.replicas()?);
        report.server_version(Cluster::text(&source, "SELECT VERSION()").await?);
        running.create_schema().await?;
        load(bench, &source, 1).prepare().await?;
        running.caught_up().await?;

        match side {
            _ if self.round_trip.is_zero() => {}
            OURS => delays.add_member_links(cluster, self.round_trip)?,
            _ => delays.add_link(source.port, self.round_trip).map(drop)?,
        }
        let mut locks = Vec::new();
        if side == OURS {
            locks = restart_agents_without_appliers(&running).await?;
        } else {
            native::receive_only(bench.family, &source, &replicas).await?;
        }
        delays.set_disk(Disk::Flush, self.flush)?;
        for threads in THREADS {
            self.measure(bench, side, (&running, threads), report).await?;
        }
        delays.set_disk(Disk::Flush, Duration::ZERO)?;

        for lock in locks {
            lock.disconnect().await?;
        }
        for replica in replicas.iter().filter(|_| side == NATIVE) {
            native::flush_commits(replica, false).await?;
            native::start(bench.family, replica).await?;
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
        let agents_cpu = || -> Result<Duration> {
            let servers = running.cluster().servers()?.into_iter().filter(|_| side == OURS);
            servers.map(|server| processor_of(server.agent.pid)).sum()
        };
        Phase::WarmUp.run(bench, load, UNIFORM).await?;
        let before = agents_cpu()?;
        let outcome = Phase::Counted.run(bench, load, UNIFORM).await?;
        let cpu = agents_cpu()? - before;
        // A commit takes a round trip and at least one flush. The histogram's buckets are 4% apart.
        let least = (self.round_trip + self.flush).as_secs_f64() * 1e3;
        ensure!(outcome.p50_ms * 1.04 >= least, "{name}: the delays do not reach the commits");
        report.add(name, &what, "tps", outcome.per_second);
        report.add(name, &format!("{what}, p50"), "ms", outcome.p50_ms);
        report.add(name, &format!("{what}, p99"), "ms", outcome.p99_ms);
        if side == OURS {
            let each = cpu.as_secs_f64() * 1e6 / outcome.transactions as f64;
            report.add(name, &format!("{what}, three agents' CPU per commit"), "us", each);
        }
        Ok(())
    }
}

/// The restart also renews their connections. The appliers begin when the returned sessions end.
async fn restart_agents_without_appliers(running: &Running) -> Result<Vec<Conn>> {
    let (cluster, source) = (running.cluster(), running.source()?);
    let agents: Vec<_> =
        cluster.servers()?.iter().map(|one| format!("{}-agent", one.name)).collect();
    cluster.verb(&["pause"]).await?;
    for agent in &agents {
        cluster.signal(agent, Signal::Kill).await?;
    }
    let mut locks = Vec::new();
    for replica in running.replicas()? {
        let mut lock = Cluster::connect(&replica).await?;
        let taken = lock.query_first(format!("SELECT GET_LOCK({APPLIER_LOCK}, 30)")).await?;
        ensure!(taken == Some(true), "{}'s applier keeps its lock", replica.name);
        locks.push(lock);
    }
    for agent in &agents {
        cluster.restart(agent).await?;
    }
    let token = async || Cluster::token(&source).await;
    plimsoll_driver::wait::until("the source commits again", Duration::from_secs(60), token)
        .await?;
    Ok(locks)
}
