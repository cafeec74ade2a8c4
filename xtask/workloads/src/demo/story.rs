//! The story itself, chapter by chapter.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::load::{self, Work};
use super::screen::{Screen, count, time};
use super::{header, postgres};
use crate::cluster::{Cluster, Flavor, Server};
use crate::session::Address;
use plimsoll_driver::Signal;

/// Keys of single rows, apart from those of the loads.
const SINGLE: u64 = 10_000_000;
pub const SOON: Duration = Duration::from_secs(30);
/// How long COMMIT must be seen to wait.
const WAIT_SEEN: Duration = Duration::from_secs(3);

pub struct Story<'s> {
    pub screen: &'s mut Screen,
    pub cluster: Cluster,
    pub source: Server,
    /// Rows whose COMMIT has returned.
    pub rows: u64,
}

/// Tells it.
pub async fn tell(screen: &mut Screen, flavor: Flavor) -> Result<()> {
    screen.chapter("A cluster: a source, two replicas, a PostgreSQL replica, an agent beside each");
    let began = Instant::now();
    let cluster = Cluster::start(flavor, &["--routers", "2", "--postgres-replicas", "1"]).await?;
    let mut story = Story::begin(screen, cluster, flavor.name(), began).await?;
    story.quorum_and_tokens().await?;
    header::show(story.screen, &story.cluster).await?;
    story
        .postgres_reads("Write to the source, read that write in PostgreSQL", SINGLE + 3_000)
        .await?;
    story
        .screen
        .chapter("Failover: the source is killed with -9 while clients write through the router");
    let router = Server { port: story.cluster.router()?.port, ..story.source.clone() };
    story.source_killed(&Address::of(&router)).await?;
    story.postgres_reads("PostgreSQL follows the new source", SINGLE + 4_000).await?;
    story.all_equal("CHECKSUM TABLE demo.t EXTENDED").await?;
    postgres::compare(story.screen, &story.cluster, &story.source).await?;
    story.end().await
}

impl<'s> Story<'s> {
    /// Shows the members of a cluster whose start was at `began`.
    pub async fn begin(
        screen: &'s mut Screen,
        cluster: Cluster,
        engine: &str,
        began: Instant,
    ) -> Result<Story<'s>> {
        let source = cluster.source()?;
        let version = Cluster::text(&source, "SELECT version()").await?;
        let version = version.split([' ', '-']).find(|word| word.contains('.')).unwrap_or_default();
        screen
            .say(&format!("unmodified {engine} {version}; ready after {}", time(began.elapsed())));
        for server in cluster.servers()? {
            let (name, role) = (&server.name, &server.role);
            let (at, agent) = (server.port, &server.agent.http);
            screen.say(&format!("{name}  {role:<8} 127.0.0.1:{at:<6} agent http://{agent}"));
        }
        for replica in cluster.ready()?.postgres {
            let (name, at, agent) = (&replica.name, replica.port, &replica.agent.http);
            screen.say(&format!(
                "{name} replica  127.0.0.1:{at:<6} agent http://{agent}  PostgreSQL"
            ));
        }
        Ok(Story { screen, cluster, source, rows: 0 })
    }

    /// The chapters that are the same for every engine.
    pub async fn quorum_and_tokens(&mut self) -> Result<()> {
        self.writes().await?;
        self.one_stopped().await?;
        self.all_stopped().await?;
        self.agent_killed().await?;
        self.token_reads().await
    }

    async fn load(&mut self, work: Work, done: Option<Arc<AtomicU64>>) -> Result<load::Timing> {
        let timing = load::insert(&self.source, work, done).await?;
        self.rows += work.rows();
        Ok(timing)
    }

    async fn writes(&mut self) -> Result<()> {
        self.screen.chapter("50,000 rows through plain SQL");
        Cluster::run(&self.source, "CREATE SCHEMA demo").await?;
        let create = "CREATE TABLE demo.t (id BIGINT PRIMARY KEY, note VARCHAR(60))";
        Cluster::run(&self.source, create).await?;
        let work = Work { first: 0, sessions: 40, commits_per_session: 250, rows_per_commit: 5 };
        let timing = self.load(work, None).await?;
        let (rows, commits) = (work.rows(), work.commits());
        self.screen.say(&format!(
            "{} rows in {} COMMITs over {} sessions: {}, {} COMMITs a second",
            count(rows),
            count(commits),
            work.sessions,
            time(timing.took),
            count(timing.per_second(commits)),
        ));
        self.screen.say(&format!(
            "COMMIT took {} (median), {} (p99); each waited until two members had it on disk",
            time(timing.within(0.5)),
            time(timing.within(0.99)),
        ));
        let alone =
            Work { first: SINGLE, sessions: 1, commits_per_session: 300, rows_per_commit: 1 };
        let timing = self.load(alone, None).await?;
        let (median, late) = (time(timing.within(0.5)), time(timing.within(0.99)));
        self.screen.say(&format!("a single session: {median} (median), {late} (p99)"));
        self.who_acknowledged().await
    }

    /// Which member has flushed how far, as the coordinator knows it.
    async fn who_acknowledged(&mut self) -> Result<()> {
        let until = Instant::now() + SOON;
        let (status, holders) = loop {
            let status = self.cluster.status().await?;
            let commit = status["commit_lsn"].as_u64().unwrap_or_default();
            let members = status["members"].as_array().cloned().unwrap_or_default();
            let flushed =
                |member: &&serde_json::Value| member["flushed_lsn"].as_u64() >= Some(commit);
            let holders = members.iter().filter(flushed).count();
            if (commit > 0 && holders >= 2) || Instant::now() > until {
                break (status, holders);
            }
        };
        let rule = status["rule"].as_str().unwrap_or_default();
        let commit = status["commit_lsn"].as_u64().unwrap_or_default();
        self.screen.say(&format!(
            "epoch {}, quorum policy {rule}, committed up to LSN {}",
            status["epoch"],
            count(commit)
        ));
        for member in status["members"].as_array().into_iter().flatten() {
            let number = |key: &str| member[key].as_u64().map_or("-".to_owned(), count);
            let name = member["name"].as_str().unwrap_or_default();
            let (flushed, applied) = (number("flushed_lsn"), number("applied_lsn"));
            self.screen.say(&format!("{name}  flushed LSN {flushed}, applied LSN {applied}"));
        }
        self.screen.check(holders >= 2, "at least two members have every acknowledged transaction");
        Ok(())
    }

    async fn one_stopped(&mut self) -> Result<()> {
        self.screen.chapter("One member stops (SIGSTOP): commits continue");
        self.cluster.signal_agent("s2", Signal::Stop)?;
        let work =
            Work { first: 100_000, sessions: 20, commits_per_session: 50, rows_per_commit: 1 };
        let done = tokio::time::timeout(SOON, self.load(work, None)).await;
        let holds = matches!(done, Ok(Ok(_)));
        if let Ok(timing) = done {
            let timing = timing?;
            let (commits, median) = (count(work.commits()), time(timing.within(0.5)));
            self.screen.say(&format!("{commits} COMMITs without s2, {median} (median)"));
        }
        self.screen.check(holds, "COMMITs return without that member");
        Ok(())
    }

    async fn all_stopped(&mut self) -> Result<()> {
        self.screen.chapter("All replicas stop: without a quorum, COMMIT waits");
        let mut others = vec!["s3".to_owned()];
        others.extend(self.cluster.ready()?.postgres.into_iter().map(|replica| replica.name));
        for name in &others {
            self.cluster.signal(&format!("{name}-agent"), Signal::Stop).await?;
        }
        let (source, id) = (self.source.clone(), SINGLE + 1_000);
        let began = Instant::now();
        let mut commit = tokio::spawn(async move {
            Cluster::run(&source, &format!("INSERT INTO demo.t VALUES ({id}, 'waits')")).await
        });
        let early = tokio::time::timeout(WAIT_SEEN, &mut commit).await.is_ok();
        self.screen
            .check(!early, &format!("COMMIT has not returned after {}", time(began.elapsed())));
        let query = format!("SELECT COUNT(*) FROM demo.t WHERE id = {id}");
        let mut seen = 0;
        for server in self.cluster.servers()? {
            seen += Cluster::number(&server, &query).await?;
        }
        self.screen.check(seen == 0, "the row is not visible on any server");
        let status = self.cluster.status().await?;
        self.screen.say(&format!(
            "the coordinator reports that commits wait for {}",
            status["waiting_for"]
        ));

        let back = Instant::now();
        // The replicas run timestamp servers, of which a COMMIT needs two.
        for name in &others {
            self.cluster.signal(&format!("{name}-agent"), Signal::Continue).await?;
        }
        let returned = tokio::time::timeout(SOON, commit).await;
        let returned = returned.is_ok_and(|joined| joined.is_ok_and(|done| done.is_ok()));
        self.screen.check(
            returned,
            &format!(
                "with {} back, COMMIT returned after {}",
                others.join(" and "),
                time(back.elapsed())
            ),
        );
        self.cluster.signal_agent("s2", Signal::Continue)?;
        self.rows += 1;
        Ok(())
    }

    async fn agent_killed(&mut self) -> Result<()> {
        self.screen.chapter("The source's agent is killed with -9 under load");
        let work =
            Work { first: 200_000, sessions: 16, commits_per_session: 250, rows_per_commit: 1 };
        let (done, source) = (Arc::new(AtomicU64::new(0)), self.source.clone());
        let counter = Arc::clone(&done);
        let load = tokio::spawn(async move { load::insert(&source, work, Some(counter)).await });
        reaches(&done, work.commits() / 4).await?;
        self.cluster.signal_agent("s1", Signal::Kill)?;
        let killed = Instant::now();
        self.cluster.restart("s1-agent").await?;
        let held = done.load(Ordering::Relaxed);
        reaches(&done, held + 1).await?;
        let gap = time(killed.elapsed());
        let timing = tokio::time::timeout(SOON, load).await;
        let timing = timing.context("COMMITs still wait")?.context("the load panicked")?;
        let holds = timing.is_ok();
        let timing = timing?;
        self.rows += work.rows();
        self.screen.say(&format!(
            "killed after {} COMMITs; the next one returned {gap} later",
            count(held)
        ));
        let longest = time(timing.within(1.0));
        self.screen.check(
            holds,
            &format!("every COMMIT that waited has returned; the longest took {longest}"),
        );
        let status = self.cluster.status().await?;
        self.screen.say(&format!("the epoch is now {}", status["epoch"]));
        Ok(())
    }

    async fn token_reads(&mut self) -> Result<()> {
        self.screen.chapter("Read-your-writes: a replica waits for the token of each write");
        let replicas =
            self.cluster.servers()?.into_iter().filter(|server| server.role == "replica");
        let replicas: Vec<Server> = replicas.collect();
        let (mut times, mut seen) = (Vec::new(), 0);
        let rounds = 100;
        for round in 0..rounds {
            let id = SINGLE + 2_000 + round;
            Cluster::run(&self.source, &format!("INSERT INTO demo.t VALUES ({id}, 'mine')"))
                .await?;
            self.rows += 1;
            let replica = &replicas[usize::try_from(round)? % replicas.len()];
            let token = Cluster::token(&self.source).await?;
            if round == 0 {
                self.screen.say(&format!("a token: {token}"));
            }
            let began = Instant::now();
            Cluster::applied(replica, &token, SOON).await?;
            times.push(began.elapsed());
            let query = format!("SELECT COUNT(*) FROM demo.t WHERE id = {id}");
            seen += Cluster::number(replica, &query).await?;
        }
        times.sort_unstable();
        let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
        self.screen.say(&format!("waited {} (median), {} (longest)", time(median), time(longest)));
        let claim = format!("{seen} of {rounds} writes were visible on the replica after the wait");
        self.screen.check(seen == rounds, &claim);
        Ok(())
    }

    async fn postgres_reads(&mut self, title: &str, first: u64) -> Result<()> {
        const WRITES: u64 = 50;
        self.screen.chapter(title);
        self.rows += WRITES;
        postgres::read_own_writes(self.screen, &self.cluster, &self.source, first..first + WRITES)
            .await
    }

    /// `writable` leads to whichever server is the source.
    pub async fn source_killed(&mut self, writable: &Address) -> Result<()> {
        let work =
            Work { first: 300_000, sessions: 16, commits_per_session: 250, rows_per_commit: 1 };
        let old = self.source.name.clone();
        let done = Arc::new(AtomicU64::new(0));
        let (at, counter) = (writable.clone(), Arc::clone(&done));
        let load = tokio::spawn(async move { load::insist(&at, work, counter).await });
        reaches(&done, work.commits() / 4).await?;
        self.cluster.kill_server(&old)?;
        let killed = Instant::now();
        // What was on its way may still return. This write can only be taken by another server.
        let probe = Work { first: SINGLE + 5_000, sessions: 1, commits_per_session: 1, ..work };
        load::insist(writable, probe, Arc::default()).await?;
        let gap = time(killed.elapsed());
        let again = tokio::time::timeout(SOON, load).await.context("COMMITs still wait")???;
        self.rows += work.rows() + probe.rows();
        self.source = self.cluster.successor(&old, SOON).await?;
        let new = &self.source.name;
        self.screen.say(&format!("{old} was killed; {new} took the next write {gap} later"));
        self.screen.say(&format!(
            "{} COMMITs with the same connection settings; {again} tries failed during the failover",
            count(work.commits())
        ));
        let back = Instant::now();
        self.cluster.restart(&old).await?;
        let follows = self.cluster.follows(&old, SOON).await;
        let claim =
            format!("{old} is restarted, and rejoins as a replica after {}", time(back.elapsed()));
        self.screen.check(follows.is_ok(), &claim);
        Ok(())
    }

    /// `checksum` is a query for that of the table.
    pub async fn all_equal(&mut self, checksum: &str) -> Result<()> {
        self.screen.chapter("Comparing all servers");
        let token = Cluster::token(&self.source).await?;
        let (mut counts, mut sums) = (Vec::new(), Vec::new());
        for server in self.cluster.servers()? {
            if server.role == "replica" {
                Cluster::applied(&server, &token, SOON).await?;
            }
            let rows = Cluster::number(&server, "SELECT COUNT(*) FROM demo.t").await?;
            let sum = Cluster::text(&server, checksum).await?;
            self.screen.say(&format!("{}  {} rows, checksum {sum}", server.name, count(rows)));
            counts.push(rows);
            sums.push(sum);
        }
        let expected = self.rows;
        let claim = format!("every server has the {} rows that were acknowledged", count(expected));
        self.screen.check(counts.iter().all(|rows| *rows == expected), &claim);
        self.screen.check(sums.windows(2).all(|two| two[0] == two[1]), "all checksums are equal");
        Ok(())
    }

    pub async fn end(self) -> Result<()> {
        self.screen.chapter("Shutting down");
        let clean = self.cluster.end().await.inspect_err(|error| eprintln!("{error:#}")).is_ok();
        self.screen.check(clean, "every process has ended, and nothing is left on the disk");
        self.screen.verdict();
        Ok(())
    }
}

pub async fn reaches(done: &AtomicU64, target: u64) -> Result<()> {
    let until = Instant::now() + SOON;
    while done.load(Ordering::Relaxed) < target {
        anyhow::ensure!(Instant::now() < until, "COMMITs have stalled");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}
