//! Injects one fault into a whole cluster, and starts again what it has killed.

use std::time::Duration;

use tokio::time::sleep;
use tokio_postgres::Client;

use super::backups;
use super::clients::Clients;
use super::plan::{Fault, PARTS, Part, Role};
use crate::servers::postgres_source::wal_log;
use crate::support::operator::{self, SOON, subcommand};
use crate::support::playground::send;
use crate::support::postgres::rows;
use crate::support::postgres_source::Cluster;
use crate::support::random::Choices;
use crate::support::{Result, Signal, ensure, wait};

/// `wal_segment_size`.
const SEGMENT: u64 = 1 << 20;

struct Injection<'a> {
    cluster: &'a Cluster,
    clients: &'a Clients,
    random: &'a mut Choices,
    /// When the fault began.
    primary: String,
    standby: String,
    killed: Vec<String>,
}

pub async fn inject(
    fault: Fault,
    cluster: &Cluster,
    clients: &Clients,
    random: &mut Choices,
) -> Result<()> {
    let primary = cluster.source()?.name;
    let standby = cluster.replicas()?.swap_remove(random.pick(0..2) as usize).name;
    println!("  the primary is {primary}, the chosen standby {standby}");
    let mut injection =
        Injection { cluster, clients, random, primary, standby, killed: Vec::new() };
    Box::pin(injection.run(fault)).await?;
    injection.start_killed().await
}

fn processes(member: &str, part: Part) -> Vec<String> {
    let (server, agent) = (member.to_owned(), format!("{member}-agent"));
    match part {
        Part::Server => vec![server],
        Part::Agent => vec![agent],
        Part::Both => vec![agent, server],
    }
}

async fn write_record(client: &Client, bytes: u64) -> Result<()> {
    let record = format!("SELECT pg_logical_emit_message(true, 'chaos', repeat('x', {bytes}))");
    Ok(client.batch_execute(&record).await?)
}

/// Writes until about `rest` bytes of a WAL segment are left. Returns how many are.
async fn fill_segment(client: &Client, rest: u64) -> Result<u64> {
    let query = format!("SELECT {SEGMENT} - (pg_current_wal_insert_lsn() - '0/0') % {SEGMENT}");
    loop {
        match rows(client, &query).await?.concat().parse::<u64>()? {
            left @ ..10_000 => write_record(client, left).await?,
            // Page headers take some of the room.
            left if left > rest + 1000 => write_record(client, (left - rest) * 99 / 100).await?,
            left => return Ok(left),
        }
    }
}

impl Injection<'_> {
    async fn run(&mut self, fault: Fault) -> Result<()> {
        let (cluster, primary, standby) =
            (self.cluster, self.primary.clone(), self.standby.clone());
        match fault {
            // It may come back before or after the failover.
            Fault::Kill(Role::Primary, part) if self.random.pick(0..3) == 0 => {
                self.kill(processes(&primary, part)).await?;
                self.linger(300).await;
                Ok(())
            }
            Fault::Kill(Role::Primary, part) => self.fail_over(&primary, part).await.map(drop),
            Fault::Kill(Role::Standby, part) => self.write_without(processes(&standby, part)).await,
            Fault::KillCoordinator => self.write_without(vec!["coordinator-1".to_owned()]).await,
            Fault::KillWitness => self.write_without(vec!["witness-1".to_owned()]).await,
            Fault::KillBackend => self.kill_backend().await,
            Fault::PromoteByHand => {
                let client = cluster.connect(&standby).await?;
                let stays = "SELECT pg_promote(false), pg_sleep(60)";
                ensure!(client.batch_execute(stays).await.is_err(), "{standby} stays a primary");
                Ok(())
            }
            Fault::FreezePrimary(part) => self.freeze_primary(part).await,
            Fault::FreezeStandby => {
                let frozen = processes(&standby, self.part());
                self.signal(&frozen, Signal::Stop).await?;
                self.clients.write_more(10).await?;
                self.linger(1000).await;
                self.signal(&frozen, Signal::Continue).await
            }
            Fault::KillDuringPromotion => self.kill_during_promotion().await,
            Fault::TwoFailovers => {
                let second = self.fail_over(&primary, Part::Server).await?;
                self.fail_over(&second, Part::Server).await.map(drop)
            }
            Fault::FailoverInsideRecord => self.fail_over_inside_record(false).await,
            Fault::FailoverAtSegmentEnd => self.fail_over_inside_record(true).await,
            Fault::FailoverDuringBulkLoad => self.fail_over_during_bulk_load().await,
            Fault::Switchover => operator::switchover(cluster, &standby).await.map(drop),
            Fault::Restart(Role::Primary) => cluster.restart(&primary).await,
            Fault::Restart(Role::Standby) => cluster.restart(&standby).await,
            Fault::RestartAll => self.restart_all().await,
            Fault::CrashStandby => self.crash_standby().await,
            Fault::CutOffPrimary => self.cut_off_primary().await,
            Fault::FailoverWithBlockedReplay => self.fail_over_with_blocked_replay().await,
            Fault::PauseAndResume => self.crash_during_pause().await,
            Fault::Rebuild => {
                subcommand(cluster, &["member", "rebuild", &standby, "--yes"]).await.map(drop)
            }
            Fault::ProtectOffAndOn => {
                subcommand(cluster, &["protect", "off"]).await?;
                self.clients.write_more(10).await?;
                subcommand(cluster, &["protect", "on"]).await.map(drop)
            }
            Fault::CatchUpFromArchive => {
                backups::catch_up_from_archive(cluster, self.clients).await
            }
            Fault::RestoreInPlace => {
                backups::restore_in_place(cluster, self.clients, &standby).await
            }
            Fault::SwitchWal => {
                let client = cluster.connect(&primary).await?;
                Ok(client.batch_execute("SELECT pg_switch_wal(); CHECKPOINT").await?)
            }
        }
    }

    async fn crash_during_pause(&mut self) -> Result<()> {
        let (cluster, primary) = (self.cluster, self.primary.clone());
        subcommand(cluster, &["pause"]).await?;
        self.kill(vec![primary.clone()]).await?;
        self.linger(500).await;
        self.start_killed().await?;
        self.clients.write_more(5).await?;
        let source = cluster.protected("").await?;
        ensure!(source == primary, "{source} was promoted during a pause");
        subcommand(cluster, &["resume"]).await.map(drop)
    }

    fn part(&mut self) -> Part {
        PARTS[self.random.pick(0..3) as usize]
    }

    /// A part whose death is a failover without delay.
    fn fatal_part(&mut self) -> Part {
        [Part::Server, Part::Both][self.random.pick(0..2) as usize]
    }

    async fn linger(&mut self, most_millis: u64) {
        sleep(Duration::from_millis(self.random.pick(0..most_millis))).await;
    }

    async fn signal(&self, names: &[String], signal: Signal) -> Result<()> {
        for name in names {
            self.cluster.signal(name, signal).await?;
        }
        Ok(())
    }

    async fn kill(&mut self, names: Vec<String>) -> Result<()> {
        println!("  killing {names:?}");
        self.signal(&names, Signal::Kill).await?;
        self.killed.extend(names);
        Ok(())
    }

    /// In a random order.
    async fn start_killed(&mut self) -> Result<()> {
        while !self.killed.is_empty() {
            let name = self.killed.remove(self.random.index(self.killed.len()));
            self.cluster.restart(&name).await?;
        }
        Ok(())
    }

    async fn write_without(&mut self, names: Vec<String>) -> Result<()> {
        self.kill(names).await?;
        self.clients.write_more(10).await
    }

    /// Returns the new primary.
    async fn fail_over(&mut self, primary: &str, part: Part) -> Result<String> {
        self.kill(processes(primary, part)).await?;
        self.successor(primary).await
    }

    async fn successor(&self, primary: &str) -> Result<String> {
        let successor = operator::protected(self.cluster, primary).await?;
        self.clients.write_more(5).await?;
        Ok(successor)
    }

    async fn kill_backend(&self) -> Result<()> {
        let (victim, other) = (
            self.cluster.connect(&self.primary).await?,
            self.cluster.connect(&self.primary).await?,
        );
        send(rows(&victim, "SELECT pg_backend_pid()").await?.concat().parse()?, Signal::Kill)?;
        ensure!(
            other.batch_execute("SELECT pg_sleep(60)").await.is_err(),
            "the server has not restarted"
        );
        self.clients.write_more(10).await?;
        let source = self.cluster.protected("").await?;
        ensure!(source == self.primary, "{source} was promoted");
        Ok(())
    }

    async fn crash_standby(&self) -> Result<()> {
        self.cluster.signal(&self.standby, Signal::Kill).await?;
        self.clients.write_more(10).await?;
        self.cluster.caught_up(&self.standby).await
    }

    async fn restart_all(&mut self) -> Result<()> {
        let (cluster, connections) = (self.cluster, self.random.pick(60..140).to_string());
        let servers = cluster.ready()?.servers;
        for server in &servers {
            let change = format!("ALTER SYSTEM SET max_connections = {connections}");
            cluster.rows(&server.name, &change).await?;
        }
        subcommand(cluster, &["restart"]).await?;
        for server in &servers {
            cluster.shows(&server.name, "SHOW max_connections", &[&connections]).await?;
        }
        let source = cluster.protected("").await?;
        ensure!(source == self.primary, "{source} was promoted");
        Ok(())
    }

    async fn cut_off_primary(&mut self) -> Result<()> {
        let agents = self.cluster.replicas()?.into_iter().map(|one| format!("{}-agent", one.name));
        let others: Vec<_> =
            agents.chain(["coordinator-1", "witness-1"].map(str::to_owned)).collect();
        self.signal(&others, Signal::Stop).await?;
        self.cluster.shows(&self.primary, "SELECT pg_is_in_recovery()", &["t"]).await?;
        self.signal(&others, Signal::Continue).await?;
        self.clients.write_more(5).await
    }

    async fn fail_over_with_blocked_replay(&mut self) -> Result<()> {
        let (cluster, primary, mut reports) = (self.cluster, self.primary.clone(), Vec::new());
        for standby in cluster.replicas()? {
            let report = cluster.connect(&standby.name).await?;
            report.batch_execute("BEGIN; SELECT count(*) FROM bulk").await?;
            reports.push(report);
        }
        cluster.rows(&primary, "TRUNCATE bulk").await?;
        self.clients.write_more(10).await?;
        let part = self.fatal_part();
        self.fail_over(&primary, part).await.map(drop)
    }

    async fn freeze_primary(&mut self, part: Part) -> Result<()> {
        let frozen = processes(&self.primary, part);
        self.signal(&frozen, Signal::Stop).await?;
        // A frozen server alone is given 10 s.
        if part == Part::Server && self.random.pick(0..4) > 0 {
            self.linger(1500).await;
        } else {
            self.successor(&self.primary).await?;
        }
        self.signal(&frozen, Signal::Continue).await
    }

    async fn kill_during_promotion(&mut self) -> Result<()> {
        let primary = self.primary.clone();
        self.kill(vec![primary.clone()]).await?;
        let chosen = |now: &serde_json::Value| now["source"] != primary;
        let status = operator::status(self.cluster, "a successor is chosen", chosen).await?;
        let chosen = status["source"].as_str().unwrap_or_default();
        self.linger(200).await;
        let part = self.part();
        self.kill(processes(chosen, part)).await?;
        if part != Part::Agent {
            self.successor(chosen).await?;
        }
        Ok(())
    }

    /// Without a COMMIT, the WAL writer flushes only whole pages, and so only the start of a long record.
    async fn fail_over_inside_record(&mut self, at_segment_end: bool) -> Result<()> {
        let clients = self.clients;
        let paused = clients.pause_writers().await;
        let client = self.cluster.connect(&self.primary).await?;
        let log = self.cluster.server(&self.standby)?.agent.log;
        let bytes = self.random.pick(20_000..300_000);
        client.batch_execute("BEGIN").await?;
        // Autovacuum or a checkpoint can flush the rest.
        wait::until("the log ends inside a WAL record", SOON, async || {
            let length = match at_segment_end {
                true => fill_segment(&client, bytes).await? + 1000,
                false => bytes,
            };
            write_record(&client, length).await?;
            let inside = async || {
                let end = wal_log::unfinished_record_end(&log)?;
                ensure!(!at_segment_end || end.is_multiple_of(SEGMENT), "it ends inside a segment");
                Ok(())
            };
            wait::until("the WAL writer flushes", Duration::from_secs(2), inside).await
        })
        .await?;
        let (primary, part) = (self.primary.clone(), self.fatal_part());
        self.kill(processes(&primary, part)).await?;
        drop(paused);
        self.successor(&primary).await.map(drop)
    }

    async fn fail_over_during_bulk_load(&mut self) -> Result<()> {
        let client = self.cluster.connect(&self.primary).await?;
        client.batch_execute("TRUNCATE bulk").await?;
        let load =
            "INSERT INTO bulk SELECT n, repeat(md5(n::text), 30) FROM generate_series(1, 10000) n";
        let loading = tokio::spawn(async move { client.batch_execute(load).await });
        self.linger(150).await;
        let (primary, part) = (self.primary.clone(), self.fatal_part());
        let successor = self.fail_over(&primary, part).await?;
        let acknowledged = loading.await?.is_ok();
        let rows = self.cluster.rows(&successor, "SELECT count(*) FROM bulk").await?;
        ensure!(rows == ["10000"] || rows == ["0"] && !acknowledged, "the load left {rows:?} rows");
        Ok(())
    }
}
