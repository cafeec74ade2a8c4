//! What the plan says, done to a cluster, and undone.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use mysql_async::prelude::Queryable;

use super::plan::{Fault, Kind};
use crate::servers::storage::full;
use crate::support::network::{Cable, Network, Way};
use crate::support::operator::SOON;
use crate::support::playground::exists;
use crate::support::{Context, Playground, Result, Signal, ensure, http, sql, wait};

/// A member's disk, while it is not full. In memory.
const DISK: &str = "2g";
/// More than a segment, which takes its room when it is begun.
const ROW: usize = 1 << 20;

/// A cluster and what is around it.
pub struct Site {
    pub play: Playground,
    pub network: Network,
    /// Members whose agents have a disk of their own.
    pub disks: BTreeSet<String>,
}

/// What is to be undone.
#[derive(Debug, Default)]
pub struct Damage {
    killed: Vec<String>,
    stopped: Vec<String>,
    full: Option<String>,
}

/// Does it.
pub async fn strike(site: &mut Site, fault: &Fault) -> Result<Damage> {
    let (victim, other) = victims(&site.play, fault)?;
    let agent = |name: &str| format!("{name}-agent");
    let play = &site.play;
    let (cable, way) = match fault.kind {
        Kind::ServerKilled => return kill(play, vec![victim]).await,
        Kind::AgentKilled => return kill(play, vec![agent(&victim)]).await,
        Kind::MemberKilled => return kill(play, vec![agent(&victim), victim]).await,
        Kind::TwoMembersKilled => {
            return kill(play, vec![agent(&victim), agent(&other), victim, other]).await;
        }
        Kind::TimestampsKilled => {
            let servers = play.ready()?.timestamps.into_iter().map(|server| server.name);
            return kill(play, servers.skip(1).collect()).await;
        }
        Kind::PromotionInterrupted => return interrupt(play).await,
        Kind::ServerStopped => return stop(play, victim).await,
        Kind::AgentStopped => return stop(play, agent(&victim)).await,
        Kind::DiskFull => return fill(site, victim).await,
        Kind::Reset => {
            site.network.reset(&victim).await?;
            return Ok(Damage::default());
        }
        Kind::Cut => (Cable::Cut, Way::Both),
        Kind::Deaf => (Cable::Cut, Way::In),
        Kind::Mute => (Cable::Cut, Way::Out),
        Kind::Lossy => (Cable::Loses(20), Way::Both),
        Kind::Slow => (Cable::Slow, Way::Both),
    };
    site.network.between(&[&victim], way, cable);
    Ok(Damage::default())
}

/// Undoes it. Who does not come back in time on a busy machine may still do so: that is looked at later.
pub async fn heal(site: &Site, damage: Damage) -> Result<()> {
    site.network.mend();
    for name in &damage.stopped {
        signal(&site.play, name, Signal::Continue).await?;
    }
    if let Some(member) = &damage.full {
        resize(site, member, DISK).await?;
    }
    for name in &damage.killed {
        if let Err(error) = site.play.restart(name).await {
            println!("  {error:#}");
        }
    }
    Ok(())
}

/// Whom it meets, and another one.
fn victims(play: &Playground, fault: &Fault) -> Result<(String, String)> {
    let source = play.source()?.name;
    let mut replicas: Vec<String> = play.replicas()?.into_iter().map(|one| one.name).collect();
    let first = replicas.swap_remove(fault.replica as usize % replicas.len());
    let second = replicas.pop().context("too few replicas")?;
    Ok(if fault.at_source { (source, first) } else { (first, second) })
}

/// A process may have ended by itself: a server that was the source is ended by its agent.
async fn signal(play: &Playground, name: &str, signal: Signal) -> Result<()> {
    if exists(play.pid_of(name)?) {
        play.signal(name, signal).await?;
    }
    Ok(())
}

async fn kill(play: &Playground, names: Vec<String>) -> Result<Damage> {
    for name in &names {
        signal(play, name, Signal::Kill).await?;
    }
    Ok(Damage { killed: names, ..Damage::default() })
}

async fn stop(play: &Playground, name: String) -> Result<Damage> {
    signal(play, &name, Signal::Stop).await?;
    Ok(Damage { stopped: vec![name], ..Damage::default() })
}

/// Kills the source's server, and who leads the promotion once it has begun, with a node of the store.
async fn interrupt(play: &Playground) -> Result<Damage> {
    let coordinators = play.ready()?.coordinators;
    let begun = || -> usize {
        let words = coordinators.iter().map(|one| play.words(&one.name));
        words.map(|words| words.matches("promoting another source").count()).sum()
    };
    let before = begun();
    let mut damage = kill(play, vec![play.source()?.name]).await?;
    // While others come back there may be nobody to promote yet.
    let named = wait::until("a successor is named", Duration::from_secs(10), async || {
        ensure!(begun() > before, "not yet");
        Ok(())
    });
    if let Err(error) = named.await {
        println!("  {error:#}");
    }
    let leader = play.ready()?.coordinators.into_iter().find(|one| one.leads);
    let leader = leader.context("nobody leads")?.name;
    damage.killed.extend(kill(play, vec![leader, "etcd-1".to_owned()]).await?.killed);
    // The store first: a coordinator is up when somebody leads.
    damage.killed.reverse();
    Ok(damage)
}

/// Leaves the disk of this member's agent no room, and writes until it says so.
async fn fill(site: &mut Site, member: String) -> Result<Damage> {
    let folder = folder(site, &member)?;
    if site.disks.insert(member.clone()) {
        let agent = format!("{member}-agent");
        signal(&site.play, &agent, Signal::Kill).await?;
        full::disk(&site.play, &folder, DISK).await?;
        site.play.restart(&agent).await?;
    }
    let used = format!("$(( $(df -k --output=used {} | tail -1) + 64 ))k", folder.display());
    resize(site, &member, &used).await?;
    let (router, agent) = (site.play.router()?, site.play.server(&member)?.agent.http);
    let to = sql::options(&router.host, router.port, &router.user, &router.password);
    wait::until("a disk is full", SOON, async || {
        let mut row = vec![0_u8; ROW];
        rand::fill(&mut row[..]);
        let mut conn = sql::open(to.clone()).await?;
        conn.exec_drop("REPLACE INTO lists.filler VALUES (1, ?)", (row,)).await?;
        let status = http::json(&agent, "/v1/status").await?;
        ensure!(status["no_room"] == true, "it still has room");
        Ok(())
    })
    .await?;
    Ok(Damage { full: Some(member), ..Damage::default() })
}

async fn resize(site: &Site, member: &str, size: &str) -> Result<()> {
    let folder = folder(site, member)?;
    let script = format!("mount -o remount,size={size} {}", folder.display());
    full::shell(&site.play, &script).await.map(drop)
}

/// Of the member's agent.
fn folder(site: &Site, member: &str) -> Result<PathBuf> {
    let log = site.play.server(member)?.agent.log;
    Ok(log.parent().context("the log has no folder")?.to_owned())
}

impl Site {
    /// Ends the cluster, and with it its disks.
    pub async fn end(self) -> Result<()> {
        for member in &self.disks {
            let folder = folder(&self, member)?;
            full::shell(&self.play, &format!("umount --lazy {}", folder.display())).await?;
        }
        self.play.end().await
    }
}
