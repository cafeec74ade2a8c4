//! Another server becomes the source: because the old one died, or because an operator says so. A ledger
//! of acknowledged writes is held against every server at the end.

pub mod coordinators;
pub mod eligibility;
pub mod former;
pub mod frozen_replica;
pub mod interrupted_switchover;
pub mod kill_loop;
pub mod kills;
pub mod preference;
pub mod privileged;
pub mod rehearsal;
pub mod rejoin;
pub mod store;
pub mod stuck;

use std::time::{Duration, Instant};

use anyhow::Error;

use crate::support::ledger::Ledger;
use crate::support::operator::{self, SOON, promotable, subcommand};
use crate::support::playground::{Server, send};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long] there_and_back,
    #[long_on_mysql] the_sources_server_is_killed,
    server_and_agent_are_killed_together,
    #[same_on_both] the_coordinator_is_killed_in_the_middle,
    #[long_on_mysql] a_prepared_transaction_keeps_its_source,
}

const CLIENTS: u32 = 8;

async fn started(flavor: Flavor) -> Result<(Playground, Ledger)> {
    let play = Playground::start_with(flavor, &["--promote", "auto"]).await?;
    let servers = play.ready()?.servers;
    let ledger = Ledger::start_following(&play.source()?, &servers, CLIENTS).await?;
    ledger.grows(100, SOON).await?;
    Ok((play, ledger))
}

/// Returns when another one than `before` takes writes, with its name.
pub async fn succeeded(play: &Playground, before: &str) -> Result<String> {
    wait::until("another source is open", SOON, async || {
        let status = http::json(&play.coordinator()?, "/v1/status").await?;
        let source = status["source"].as_str().context("a source")?.to_owned();
        ensure!(source != before && status["healthy"] == true, "{source}: {}", status["alarms"]);
        Ok(source)
    })
    .await
}

/// Returns when a former source serves reads again.
pub async fn follows(play: &Playground, old: &str) -> Result<()> {
    wait::until("the old source follows", SOON, async || {
        let role = http::json(&play.server(old)?.agent.http, "/v1/status").await?;
        ensure!(role["serving"] == true && role["role"] == "replica", "{role}");
        Ok(())
    })
    .await
}

/// Every server has what was acknowledged, once, and nothing else.
pub async fn finish(play: Playground, ledger: Ledger) -> Result<()> {
    ledger.grows(100, SOON).await.context("at the end")?;
    let book = ledger.stop().await?;
    former::ready_names_the_source(&play).await?;
    compare::all_equal(&play).await?;
    for server in play.ready()?.servers {
        book.check(&server).await?;
    }
    println!("{} acknowledged of {}", book.acknowledged.len(), book.attempted.len());
    play.end().await
}

/// What load balancers, and whoever goes on by GTID, find after a change from `old` to `new`.
async fn is_known(play: &Playground, flavor: Flavor, old: &str, new: &str) -> Result<()> {
    let (old, new) = (play.server(old)?, play.server(new)?);
    let role =
        async |server: &Server, path| Ok::<_, Error>(http::get(&server.agent.http, path).await?.0);
    ensure!(role(&new, "/v1/role").await? == 200, "{} takes writes", new.name);
    ensure!(role(&new, "/v1/role?is=replica").await? == 503, "{} is no replica", new.name);
    ensure!(role(&old, "/v1/role").await? == 503, "{} is no source", old.name);
    let names = sql::gtids(&old, flavor).await?;
    let has = match flavor {
        Flavor::Mysql => format!("SELECT GTID_SUBSET('{names}', @@global.gtid_executed)"),
        // One domain: the last number tells it all.
        Flavor::Mariadb => {
            let last = names.rsplit('-').next().unwrap_or_default();
            format!("SELECT SUBSTRING_INDEX(@@global.gtid_binlog_pos, '-', -1) >= {last}")
        }
    };
    ensure!(sql::number(&new, &has).await? == 1, "{} lacks names of {names}", new.name);
    Ok(())
}

async fn there_and_back(flavor: Flavor) -> Result<()> {
    let (play, ledger) = started(flavor).await?;
    promotable(&play, "s2").await?;
    let best = subcommand(&play, &["status", "--if-source-died"]).await?;
    ensure!(best.starts_with("1. s"), "{best}");
    let mut from = "s1";
    for to in ["s2", "s3", "s1"] {
        promotable(&play, to).await?;
        println!("{}", ledger.during(subcommand(&play, &["switchover", "--to", to])).await?);
        ledger.grows(100, SOON).await.with_context(|| format!("at {to}"))?;
        is_known(&play, flavor, from, to).await?;
        from = to;
    }
    finish(play, ledger).await
}

/// The killed one is started again, and follows by itself: its binlog is cut where the log ends.
async fn the_sources_server_is_killed(flavor: Flavor) -> Result<()> {
    let (play, ledger) = started(flavor).await?;
    let mut source = "s1".to_owned();
    for round in 0..3 {
        if round > 0 {
            // The brake between two promotions.
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
        ledger.during(play.signal(&source, Signal::Kill)).await?;
        let killed = Instant::now();
        ledger.grows(1, SOON).await.with_context(|| format!("round {round}"))?;
        println!("{source} killed, writable again after {:?}", killed.elapsed());
        let next = succeeded(&play, &source).await?;
        play.restart(&source).await?;
        ledger.grows(100, SOON).await.with_context(|| format!("round {round}, at {next}"))?;
        follows(&play, &source).await.with_context(|| format!("round {round}"))?;
        source = next;
    }
    finish(play, ledger).await
}

async fn server_and_agent_are_killed_together(flavor: Flavor) -> Result<()> {
    let (play, ledger) = started(flavor).await?;
    let (killed, load) = (Instant::now(), ledger.full_speed());
    // As in a power loss: the server must not outlive its agent, however slowly that exits.
    let agent = play.pid_of("s1-agent")?;
    send(agent, Signal::Stop)?;
    send(play.pid_of("s1")?, Signal::Kill)?;
    send(agent, Signal::Kill)?;
    drop(load);
    succeeded(&play, "s1").await?;
    ledger.grows(1, SOON).await?;
    println!("writable again after {:?}", killed.elapsed());
    play.restart("s1-agent").await?;
    play.restart("s1").await?;
    finish(play, ledger).await
}

/// The successor is in the store; whoever restarts the coordinator goes on with it.
async fn the_coordinator_is_killed_in_the_middle(flavor: Flavor) -> Result<()> {
    let (play, ledger) = started(flavor).await?;
    ledger.during(play.signal("s1", Signal::Kill)).await?;
    wait::until("a successor is named", SOON, async || {
        ensure!(play.words("coordinator-1").contains("promoting another source"), "not yet");
        Ok(())
    })
    .await?;
    play.signal("coordinator-1", Signal::Kill).await?;
    play.restart("coordinator-1").await?;
    ledger.grows(100, SOON).await?;
    succeeded(&play, "s1").await?;
    play.restart("s1").await?;
    self::former::ready_names_the_source(&play).await?;
    let at = play.source()?;
    ensure!(sql::number(&at, "SELECT @@read_only").await? == 0, "{} is open", at.name);
    finish(play, ledger).await
}

/// Only the server that prepared it can end it, and it could not follow with it.
async fn a_prepared_transaction_keeps_its_source(flavor: Flavor) -> Result<()> {
    let play = Playground::start(flavor).await?;
    let s1 = play.source()?;
    let table = "CREATE TABLE k.t (id INT PRIMARY KEY) ENGINE=InnoDB";
    let xa = ["XA START 'x'", "INSERT INTO k.t VALUES (1)", "XA END 'x'", "XA PREPARE 'x'"];
    sql::run(&s1, &["CREATE DATABASE k", table]).await?;
    sql::run(&s1, &xa).await?;
    promotable(&play, "s2").await?;
    let refused = subcommand(&play, &["switchover", "--to", "s2"]).await;
    ensure!(refused.is_err(), "{refused:?}");
    ensure!(play.words("s1-agent").contains("a prepared XA transaction"), "the reason is told");
    sql::run(&s1, &["INSERT INTO k.t VALUES (2)", "XA COMMIT 'x'"]).await?;
    operator::switchover(&play, "s2").await?;
    succeeded(&play, "s1").await?;
    wait::until("the ready file names the source", SOON, async || {
        ensure!(play.source()?.name == "s2", "not yet");
        Ok(())
    })
    .await?;
    compare::all_equal(&play).await?;
    play.end().await
}
