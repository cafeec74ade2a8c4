//! pgbench against native quorum commit. On every side a COMMIT waits for the primary and one more disk.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use plimsoll_driver::{Signal, wait};

use super::clients;
use super::native::Native;
use super::{Setup, THREE_SERVERS, WITH_WITNESS, logins, replayed};
use crate::bench::delays::Delays;
use crate::bench::report::{Aim, Report};
use crate::cluster::Cluster;
use crate::postgres::Login;
use crate::session::Address;

const THREE: &str = "ours, three servers";
const WITNESS: &str = "ours, two servers and a witness";
const NATIVE: &str = "native ANY 1";
pub const LOOPBACK: Network =
    Network { name: "pgbench", round_trip: None, clients: [(1, 0.75), (16, 0.9), (64, 0.9)] };
pub const ZONES: Network = Network {
    name: "zones",
    round_trip: Some(Duration::from_millis(2)),
    clients: [(1, 0.9), (16, 0.9), (64, 0.9)],
};
/// The settings that must be equal on all sides.
const COMPARED: &str = "SELECT string_agg(name || '=' || setting, ' ' ORDER BY name) FROM pg_settings \
    WHERE name IN ('server_version', 'fsync', 'synchronous_commit', 'full_page_writes', 'data_checksums', \
    'wal_log_hints', 'wal_level', 'wal_compression', 'wal_sync_method', 'wal_buffers', 'commit_delay', \
    'shared_buffers', 'max_wal_size', 'checkpoint_timeout', 'autovacuum', 'hot_standby_feedback', 'ssl')";

/// What lies between the hosts.
pub struct Network {
    name: &'static str,
    round_trip: Option<Duration>,
    /// Clients, and the least that ours should reach of native.
    clients: [(u32, f64); 3],
}

struct Side {
    name: &'static str,
    /// The primary first.
    servers: Vec<Login>,
    /// How many synchronous standbys the primary must have.
    synchronous: u64,
    /// What pgbench has committed so far.
    transactions: u64,
}

/// Measures and compares.
pub async fn run(setup: &Setup, scale: u32, network: &Network, report: &mut Report) -> Result<()> {
    let mut delays = Delays::build()?;
    let three = network.start(setup, &THREE_SERVERS, &mut delays, report).await?;
    let witness = network.start(setup, &WITH_WITNESS, &mut delays, report).await?;
    let link = |port| network.round_trip.map_or(Ok(port), |time| delays.add_link(port, time));
    let native = Native::start(setup.bin.clone(), link).await?;
    let side = |name, servers, synchronous| Side { name, servers, synchronous, transactions: 0 };
    let mut sides = [
        side(THREE, logins(&three)?, 1),
        side(NATIVE, native.servers.clone(), 2),
        side(WITNESS, logins(&witness)?, 1),
    ];
    let expected = Address::postgres(&native.servers[0]).open().await?.text(COMPARED).await?;
    println!("every server: {expected}");
    for side in &sides {
        println!("{}: loading scale {scale}", side.name);
        side.prepare(setup, scale, &expected).await.context(side.name)?;
    }
    for run in 1..=setup.bench.runs {
        println!("run {run} of {}", setup.bench.runs);
        for (number, _) in network.clients {
            for side in &mut sides {
                side.measure(setup, (network, number), report).await.context(side.name)?;
            }
        }
    }
    for side in &sides {
        side.check_rows().await.context(side.name)?;
    }
    for (number, aim) in network.clients {
        for ours in [THREE, WITNESS] {
            report.compare(&network.figure(number), ours, NATIVE, Aim::AtLeast(aim))?;
        }
    }
    three.end().await?;
    witness.end().await
}

impl Network {
    fn figure(&self, number: u32) -> String {
        format!("{}, {}", self.name, clients(number))
    }

    async fn start(
        &self,
        setup: &Setup,
        members: &[&str],
        delays: &mut Delays,
        report: &mut Report,
    ) -> Result<Cluster> {
        let Some(round_trip) = self.round_trip else { return setup.start(members, report).await };
        let cluster = setup.start_with(members, &delays.environment(), report).await?;
        delays.add_member_links(&cluster, round_trip)?;
        // Only new connections are delayed.
        let agent = format!("{}-agent", cluster.source()?.name);
        cluster.subcommand(&["pause"]).await?;
        cluster.signal(&agent, Signal::Kill).await?;
        cluster.restart(&agent).await?;
        Ok(cluster)
    }
}

impl Side {
    async fn prepare(&self, setup: &Setup, scale: u32, expected: &str) -> Result<()> {
        wait::until("COMMITs wait", Duration::from_secs(60), async || self.check_waits().await)
            .await?;
        setup.initialize(&self.servers[0], scale).await?;
        for server in &self.servers {
            replayed(&self.servers).await?;
            let mut session = Address::postgres(server).open().await?;
            let found = session.text(COMPARED).await?;
            ensure!(found == expected, "the settings are {found}, and native has {expected}");
            // At a standby it is a restartpoint. No side's writes are left for another side's run.
            session.run("CHECKPOINT").await?;
        }
        Ok(())
    }

    async fn measure(
        &mut self,
        setup: &Setup,
        (network, number): (&Network, u32),
        report: &mut Report,
    ) -> Result<()> {
        // On their own hosts, the standbys would not take the primary's cores.
        let pauses = network.round_trip.is_some();
        if pauses {
            self.at_standbys("SELECT pg_wal_replay_pause()").await?;
        }
        let output = setup.pgbench(&self.servers[0], number).await?;
        let ended = Instant::now();
        if pauses {
            self.at_standbys("SELECT pg_wal_replay_resume()").await?;
        }
        replayed(&self.servers).await?;
        let behind = ended.elapsed().as_secs_f64();
        self.check_waits().await?;
        let (transactions, rate) = parse(&output).with_context(|| format!("pgbench: {output}"))?;
        self.transactions += transactions;
        let least = network.round_trip.unwrap_or_default().as_secs_f64();
        ensure!(rate * least <= f64::from(number), "the delay does not reach the commits");
        let what = network.figure(number);
        report.add(self.name, &what, "tps", rate);
        if !pauses {
            report.add(self.name, &format!("{what}, standbys behind at the end"), "s", behind);
        }
        Ok(())
    }

    /// Retries, because a recovery conflict can cancel the very query that resumes the replay.
    async fn at_standbys(&self, query: &str) -> Result<()> {
        for standby in &self.servers[1..] {
            let run = async || Address::postgres(standby).open().await?.run(query).await;
            wait::until(query, Duration::from_secs(60), run).await?;
        }
        Ok(())
    }

    async fn check_waits(&self) -> Result<()> {
        let query =
            "SELECT count(*) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')";
        let found = Address::postgres(&self.servers[0]).open().await?.number(query).await?;
        ensure!(found == self.synchronous, "the primary has {found} synchronous standbys");
        Ok(())
    }

    /// Every server has each transaction's history row, and balances that agree with them.
    async fn check_rows(&self) -> Result<()> {
        let query = "SELECT count(*) FROM pgbench_history \
                     HAVING sum(delta) = (SELECT sum(tbalance) FROM pgbench_tellers)";
        for server in &self.servers {
            let found = Address::postgres(server).open().await?.number(query).await?;
            let expected = self.transactions;
            ensure!(found == expected, "port {}: {found} of {expected} transactions", server.port);
        }
        Ok(())
    }
}

/// The number of transactions, and their rate.
fn parse(output: &str) -> Option<(u64, f64)> {
    let after = |label| output.lines().find_map(|line| line.strip_prefix(label)?.split(' ').next());
    let transactions = after("number of transactions actually processed: ")?.parse().ok()?;
    Some((transactions, after("tps = ")?.parse().ok()?))
}
