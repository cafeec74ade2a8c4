//! The demo for a PostgreSQL source: the shared chapters, then failover, rewind, switchover and `pg_amcheck`.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use plimsoll_driver::{Signal, wait};

use super::load::{self, Work};
use super::screen::{Screen, count, time};
use super::story::{SOON, Story, reaches};
use crate::cluster::Cluster;
use crate::postgres::Login;
use crate::session::{Address, Session};

const CHECKSUM: &str = "SELECT md5(string_agg(id || ' ' || note, ',' ORDER BY id)) FROM demo.t";

/// Runs it.
pub async fn tell(screen: &mut Screen) -> Result<()> {
    screen.chapter("A cluster: a primary, two hot standbys, an agent beside each");
    let began = Instant::now();
    let cluster = Cluster::start_postgres(&[]).await?;
    let servers: Vec<Login> = cluster.servers()?.iter().map(Login::of).collect();
    let primary = Address::primary_of(&servers);
    let mut story = Story::begin(screen, cluster, "PostgreSQL", began).await?;
    story.quorum_and_tokens().await?;
    story.screen.chapter("Failover: the primary is killed with -9 while clients write");
    story.screen.say("clients name all three servers, with target_session_attrs=read-write");
    story.source_killed(&primary).await?;
    rewind(&mut story).await?;
    switchover(&mut story, &primary).await?;
    story.all_equal(CHECKSUM).await?;
    amcheck(&mut story).await?;
    story.end().await
}

async fn rewind(story: &mut Story<'_>) -> Result<()> {
    const UNACKNOWLEDGED: &str = "INSERT INTO demo.t VALUES (-1, 'never acknowledged')";
    const WAITING: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    story.screen.chapter("The new primary and its agent die with WAL that no other member has");
    let (cluster, old) = (&story.cluster, story.source.clone());
    let agent = format!("{}-agent", old.name);
    let (mut writer, mut watcher) = (Session::open(&old).await?, Session::open(&old).await?);
    let logged = cluster.words(&agent).len();
    cluster.signal(&agent, Signal::Kill).await?;
    let commit = tokio::spawn(async move { writer.run(UNACKNOWLEDGED).await });
    wait::until("a COMMIT waits", SOON, async || {
        ensure!(watcher.number(WAITING).await? > 0, "none does");
        Ok(())
    })
    .await?;
    cluster.signal(&old.name, Signal::Kill).await?;
    story.screen.check(commit.await?.is_err(), "the COMMIT that waited has failed");
    story.source = cluster.successor(&old.name, SOON).await?;
    story.screen.say(&format!("{} is the primary", story.source.name));
    let back = Instant::now();
    cluster.restart(&agent).await?;
    cluster.restart(&old.name).await?;
    cluster.follows(&old.name, SOON).await?;
    let rewound =
        cluster.words(&agent).get(logged..).is_some_and(|log| log.contains("running pg_rewind"));
    let claim = format!(
        "{} is restarted, and rejoins by pg_rewind after {}",
        old.name,
        time(back.elapsed())
    );
    story.screen.check(rewound, &claim);
    let rows = Cluster::number(&old, "SELECT count(*) FROM demo.t WHERE id = -1").await?;
    story.screen.check(rows == 0, "the row of the failed COMMIT is gone there");
    Ok(())
}

async fn switchover(story: &mut Story<'_>, primary: &Address) -> Result<()> {
    story.screen.chapter("Switchover: the primary hands over while clients write");
    let work = Work { first: 400_000, sessions: 16, commits_per_session: 250, rows_per_commit: 1 };
    let (old, done) = (story.source.name.clone(), Arc::new(AtomicU64::new(0)));
    let (at, counter) = (primary.clone(), Arc::clone(&done));
    let load = tokio::spawn(async move { load::insist(&at, work, counter).await });
    reaches(&done, work.commits() / 10).await?;
    let began = Instant::now();
    story.cluster.subcommand(&["switchover"]).await?;
    let took = time(began.elapsed());
    story.source = story.cluster.successor(&old, SOON).await?;
    story
        .screen
        .say(&format!("`plimsoll switchover` made {} the primary in {took}", story.source.name));
    let failed = tokio::time::timeout(SOON, load).await.context("COMMITs still wait")???;
    story.rows += work.rows();
    story.screen.say(&format!(
        "{} COMMITs; {failed} tries failed during the switchover",
        count(work.commits())
    ));
    let follows = story.cluster.follows(&old, SOON).await;
    story.screen.check(follows.is_ok(), &format!("{old} is a standby"));
    Ok(())
}

async fn amcheck(story: &mut Story<'_>) -> Result<()> {
    story.screen.chapter("pg_amcheck reads every table and index");
    let mut primary = Session::open(&story.source).await?;
    primary.run("CREATE EXTENSION IF NOT EXISTS amcheck").await?;
    let major = primary.number("SHOW server_version_num").await? / 10_000;
    let program = xtask::servers::versions::postgresql(&major.to_string())?.join("pg_amcheck");
    let token = Cluster::token(&story.source).await?;
    for server in story.cluster.servers()? {
        if server.role == "replica" {
            Cluster::applied(&server, &token, SOON).await?;
        }
        let checked = Login::of(&server).run(&program, &["--heapallindexed"]).await;
        let clean = checked.inspect_err(|error| eprintln!("{error:#}")).is_ok();
        story.screen.check(clean, &format!("no corruption on {}", server.name));
    }
    Ok(())
}
