//! COMMITs wait only when the operator asked for protection and the quorum is missing, and a source that
//! commits without the cluster is never replaced.

use std::time::Duration;

use mysql_async::prelude::Queryable;

use crate::support::ledger::{Book, Ledger};
use crate::support::operator::{
    self, SOON, alarm, edit, protected, start, status, stop, subcommand,
};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, http, on_both_flavors, sql, verify, wait,
};

on_both_flavors! {
    a_first_start_that_fails_never_holds_a_commit,
    #[long_on_mysql] a_source_that_was_freed_stays_the_source,
    #[long_on_mysql] an_agent_that_cannot_start_an_epoch_is_failed_over_unless_paused,
    #[long_on_mysql] observe_mode_undoes_only_its_own_read_only,
    #[long_on_mysql] observe_protect_fail_over_and_release,
}

const ALL: [&str; 4] = ["coordinator-1", "s1-agent", "s2-agent", "s3-agent"];

/// Waits until the server has every acknowledged write, once.
pub async fn has_all(play: &Playground, server: &str, book: &Book) -> Result<()> {
    wait::until(server, SOON, async || book.check(&play.server(server)?).await).await
}

async fn agent_alarm(play: &Playground, words: &str) -> Result<()> {
    wait::until(words, SOON, async || {
        let now = http::json(&play.server("s1")?.agent.http, "/v1/status").await?;
        ensure!(now["alarms"].to_string().contains(words), "{now}");
        Ok(())
    })
    .await
}

async fn a_first_start_that_fails_never_holds_a_commit(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--bare", "--promote", "auto"]).await?;
    let source = play.source()?;
    let ledger = Ledger::start(&source, 1).await?;
    sql::run(&source, &["SET GLOBAL sync_binlog = 0"]).await?;
    edit(
        &play,
        "s1-agent",
        "[agent.server]",
        "[agent.server]\nmanage_settings = false\nstart = \"binlgo.000001:4\"",
    )?;
    start(&play, &["s1-agent", "coordinator-1"]).await?;
    agent_alarm(&play, "sync_binlog").await?;
    ledger.grows(20, SOON).await.context("with settings that the agent refuses")?;
    sql::run(&source, &["SET GLOBAL sync_binlog = 1"]).await?;
    agent_alarm(&play, "s2").await?;
    ledger.grows(20, SOON).await.context("before the other agents start")?;
    start(&play, &["s2-agent", "s3-agent"]).await?;
    ledger.during(agent_alarm(&play, "binlgo")).await?;
    ledger.grows(20, SOON).await.context("with a mistyped start")?;
    edit(&play, "s1-agent", "binlgo.000001:4", "earliest")?;
    let load = ledger.full_speed();
    start(&play, &["s1-agent"]).await?;
    ensure!(protected(&play, "").await? == "s1");
    drop(load);
    let book = ledger.stop().await?;
    ensure!(book.acknowledged == book.attempted, "a client got an error");
    has_all(&play, "s2", &book).await?;
    play.end().await
}

async fn a_source_that_was_freed_stays_the_source(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--promote", "auto"]).await?;
    let source = play.source()?;
    let ledger = Ledger::start(&source, 1).await?;
    ledger.grows(20, SOON).await?;
    ledger.during(stop(&play, &ALL, Signal::Kill)).await?;
    sql::unprotect(&source, flavor).await?;
    start(&play, &["coordinator-1", "s2-agent", "s3-agent"]).await?;
    let now = alarm(&play, "PLM760", "commits without waiting").await?;
    ensure!(now["source"] == "s1" && now["protection"] == "unprotected", "{now}");
    let refused = subcommand(&play, &["switchover"]).await.err().context("it was switched over")?;
    ensure!(refused.to_string().contains("PLM760"), "{refused}");
    let refused = operator::release(&play, "s2").await.err().context("a replica was released")?;
    ensure!(refused.to_string().contains("source is s1"), "{refused}");
    let book = ledger.stop().await?;
    // What it has committed still counts when it is down.
    play.signal("s1", Signal::Kill).await?;
    alarm(&play, "PLM760", "did not wait for the quorum").await?;
    start(&play, &["s1-agent", "s1"]).await?;
    ensure!(protected(&play, "").await? == "s1");
    has_all(&play, "s3", &book).await?;
    play.end().await
}

async fn an_agent_that_cannot_start_an_epoch_is_failed_over_unless_paused(
    flavor: Flavor,
) -> Result<()> {
    let play = Playground::start_with(flavor, &["--promote", "auto"]).await?;
    let source = play.source()?;
    let ledger = Ledger::start_following(&source, &play.ready()?.servers, 2).await?;
    // A wrong setting is an alarm, and no reason to leave COMMITs waiting.
    sql::run(&source, &["SET GLOBAL sync_binlog = 0"]).await?;
    subcommand(&play, &["pause"]).await?;
    start(&play, &["coordinator-1", "s1-agent"]).await?;
    ledger.grows(20, SOON).await?;
    ledger.during(play.signal("s1-agent", Signal::Kill)).await?;
    edit(&play, "s1-agent", "password_file = \"password\"", "password_file = \"secret\"")?;
    start(&play, &["s1-agent"]).await?;
    let now =
        alarm(&play, "PLM742", "cannot start an epoch), but automatic failover is paused").await?;
    ensure!(now["source"] == "s1" && now["healthy"] == false, "{now}");
    subcommand(&play, &["resume"]).await?;
    let new = protected(&play, "s1").await?;
    ledger.grows(20, SOON).await?;
    has_all(&play, &new, &ledger.stop().await?).await?;
    play.end().await
}

async fn observe_mode_undoes_only_its_own_read_only(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &["--observe"]).await?;
    let read_only = async |name| sql::number(&play.server(name)?, "SELECT @@read_only").await;
    let restart = async |process, source: usize| {
        let before = status(&play, "an epoch", |now| now["complete"] == true).await?;
        start(&play, &[process]).await?;
        status(&play, "the next epoch ships", |now| {
            now["epoch"] != before["epoch"] && now["members"][source]["state"] == "shipping"
        })
        .await
    };
    let source = play.source()?;
    sql::run(&source, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    // A prepared XA transaction cancels a switchover after it has set read_only.
    let xa = ["XA START 'x'", "INSERT INTO d.t VALUES (1)", "XA END 'x'", "XA PREPARE 'x'"];
    sql::run(&source, &xa).await?;
    for fenced in [0, 1] {
        sql::run(&source, &[&format!("SET GLOBAL read_only = {fenced}")]).await?;
        operator::promotable(&play, "s2").await?;
        let refused = subcommand(&play, &["switchover"]).await.err().context("it switched over")?;
        ensure!(refused.to_string().contains("prepared XA"), "{refused}");
        ensure!(read_only("s1").await? == fenced, "a canceled switchover has changed read_only");
    }
    if flavor == Flavor::Mysql {
        sql::run(&source, &["SET GLOBAL super_read_only = 1"]).await?;
        ensure!(subcommand(&play, &["switchover"]).await.is_err(), "it switched over");
        let kept = sql::number(&source, "SELECT @@super_read_only").await?;
        ensure!(kept == 1, "a canceled switchover has cleared super_read_only");
        sql::run(&source, &["SET GLOBAL super_read_only = 0"]).await?;
    }
    restart("s1-agent", 0).await?;
    ensure!(read_only("s1").await? == 1, "a restart of the agent has lifted the fence");

    sql::run(&source, &["SET GLOBAL read_only = 0", "XA COMMIT 'x'"]).await?;
    operator::switchover(&play, "s2").await?;
    ensure!(read_only("s2").await? == 0, "the promoted replica is read-only");
    // Its option file has read_only.
    restart("s2", 1).await?;
    ensure!(read_only("s2").await? == 1, "a server that started read-only was made writable");
    play.end().await
}

async fn observe_protect_fail_over_and_release(flavor: Flavor) -> Result<()> {
    let version = if flavor == Flavor::Mysql { "8.4" } else { "11.8" };
    let arguments = ["--bare", "--promote", "auto", "--server-version", version];
    let play = Playground::start_with(flavor, &arguments).await?;
    let source = play.source()?;
    sql::run(&source, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    let ledger = Ledger::start(&source, 1).await?;
    edit(&play, "coordinator-1", "[coordinator]", "[coordinator]\ninitial_mode = \"observe\"")?;
    edit(&play, "s1-agent", "[agent.server]", "[agent.server]\nstart = \"earliest\"")?;
    start(&play, &["s1-agent", "s2-agent", "coordinator-1", "s3-agent"]).await?;
    observes(&play, &ledger).await?;
    for switch in ["on", "off", "on"] {
        ledger.during(subcommand(&play, &["protect", switch])).await?;
        ledger.grows(20, SOON).await?;
    }
    let book = ledger.stop().await?;
    ensure!(book.acknowledged == book.attempted, "a client got an error");

    play.signal("s1", Signal::Kill).await?;
    let new = protected(&play, "s1").await?;
    has_all(&play, &new, &book).await?;
    let other = if new == "s2" { "s3" } else { "s2" };
    subcommand(&play, &["verify", "--replica", other]).await?;

    stop(&play, &ALL, Signal::Kill).await?;
    let server = play.server(&new)?;
    let mut insert =
        tokio::spawn(async move { sql::run(&server, &["INSERT INTO d.t VALUES (-1)"]).await });
    let early = tokio::time::timeout(Duration::from_millis(500), &mut insert).await;
    ensure!(early.is_err(), "a COMMIT returned without a quorum");
    ensure!(operator::release(&play, &new).await?.contains("You give up"));
    tokio::time::timeout(SOON, insert).await???;
    start(&play, &ALL).await?;
    let back = status(&play, "it is back", |now| now["healthy"] == true).await?;
    ensure!(back["source"] == new && back["reasons"][0]["code"] == "PLM240", "{back}");
    reads_own_write(&play, &new, other, -1).await?;
    subcommand(&play, &["protect", "on"]).await?;
    play.end().await
}

/// Tokens and verify work, and nothing that happens to our processes holds a COMMIT.
async fn observes(play: &Playground, ledger: &Ledger) -> Result<()> {
    let now = status(play, "observing", |now| now["healthy"] == true).await?;
    ensure!(now["reasons"][0]["code"] == "PLM240", "{now}");
    let mut conn = sql::connect(&play.source()?).await?;
    for id in 0..20 {
        conn.query_drop(format!("INSERT INTO d.t VALUES ({id})")).await?;
        reads_own_write(play, "s1", "s2", id).await?;
    }
    operator::promotable(play, "s3").await?;
    verify::equal(play).await?;
    ledger.during(play.signal("s1-agent", Signal::Stop)).await?;
    ledger.grows(50, SOON).await.context("with a frozen agent")?;
    play.signal("s1-agent", Signal::Continue).await?;
    ledger.during(stop(play, &["s2-agent", "s3-agent"], Signal::Kill)).await?;
    ledger.grows(50, SOON).await.context("without a quorum")?;
    status(play, "the quorum is missed", |now| now["healthy"] == false).await?;
    ensure!(subcommand(play, &["protect", "on"]).await.is_err(), "protection without a quorum");
    start(play, &["s2-agent", "s3-agent"]).await?;
    let whole = |now: &serde_json::Value| now["healthy"] == true && now["waiting_for"][0].is_null();
    status(play, "the quorum is back", whole).await.map(drop)
}

async fn reads_own_write(play: &Playground, source: &str, replica: &str, id: i32) -> Result<()> {
    let (source, replica) = (play.server(source)?, play.server(replica)?);
    let token =
        wait::until("a token", SOON, async || http::token(&source.agent.http).await).await?;
    http::applied(&replica.agent.http, &token, Duration::from_secs(25)).await?;
    let found = sql::number(&replica, &format!("SELECT COUNT(*) FROM d.t WHERE id = {id}")).await?;
    ensure!(found == 1, "the token does not cover row {id}");
    Ok(())
}
