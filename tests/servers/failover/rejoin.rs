//! A former source has transactions that the log lacks: when they are undone, and when they are held.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use tokio::task::JoinSet;

use super::former::{is_held, is_source, ready_names_the_source};
use super::{follows, succeeded};
use crate::support::operator::{self, SOON, subcommand};
use crate::support::playground::{NO_REPAIR, Server};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, on_both_flavors, sql, wait,
};

on_both_flavors!(
    committed_writes_are_held_until_they_are_replayed,
    a_deposed_source_disconnects_its_clients_and_rejoins,
    rewind_cuts_what_no_quorum_has,
);

const WAITER: &str =
    "SELECT id FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%'";

async fn started(flavor: Flavor, options: &[&str]) -> Result<Playground> {
    let play =
        Playground::start_with_witness(flavor, &[&["--promote", "auto"], options].concat()).await?;
    let table = "CREATE TABLE d.t (id INT PRIMARY KEY, word VARCHAR(20)) ENGINE=InnoDB";
    let rows = "INSERT INTO d.t VALUES (1, 'in an old file')";
    let more = "INSERT INTO d.t VALUES (2, 'before')";
    sql::run(&play.source()?, &["CREATE DATABASE d", table, rows, "FLUSH BINARY LOGS", more])
        .await?;
    compare::caught_up(&play).await?;
    Ok(play)
}

/// The session that waits for the ACK.
async fn waiter(server: &Server) -> Result<u64> {
    wait::until("a COMMIT waits", SOON, async || sql::number(server, WAITER).await).await
}

/// One transaction returns OK while the agent is dead, then the server crashes. Its binlog looks the same as
/// after an ordinary crash.
async fn committed_writes_are_held_until_they_are_replayed(flavor: Flavor) -> Result<()> {
    let play = started(flavor, &NO_REPAIR).await?;
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    let mut client = sql::connect(&s1).await?;
    play.signal("s1-agent", Signal::Kill).await?;
    let write =
        "BEGIN; INSERT INTO d.t VALUES (3, 'heard'); UPDATE d.t SET word='after' WHERE id=2";
    client.query_drop(write).await?;
    let commit = tokio::spawn(async move { client.query_drop("COMMIT").await });
    let id = waiter(&s1).await?;
    // Past the half second in which a server counts as having died with its agent.
    tokio::time::sleep(Duration::from_secs(2)).await;
    // A probe that saw semi-sync switched off would rightly prevent the failover.
    play.signal("s2-agent", Signal::Stop).await?;
    tokio::time::sleep(Duration::from_millis(100)).await;
    match flavor {
        Flavor::Mariadb => sql::run(&s1, &[&format!("KILL QUERY {id}")]).await?,
        Flavor::Mysql => sql::unprotect(&s1, flavor).await?,
    }
    commit.await?.context("the server answers OK")?;
    play.signal("s1", Signal::Kill).await?;
    play.signal("s2-agent", Signal::Continue).await?;
    is_source(&play, "s2").await?;
    for name in ["s1-agent", "s1"] {
        play.restart(name).await?;
    }
    is_held(&play, "s1", "may have heard OK").await?;
    let heard = "SELECT COUNT(*) FROM d.t WHERE word IN ('heard', 'after')";
    ensure!(sql::number(&s1, heard).await? == 2, "the rejoin has removed them");
    let shown = subcommand(&play, &["rejoin", "--replica", "s1"]).await?;
    ensure!(shown.contains("INSERT INTO `d`.`t`") && shown.contains("'heard'"), "{shown}");
    println!("{shown}");

    let password = play.dir().join("replay-password");
    std::fs::write(&password, &s2.password)?;
    let login = ["--user", &s2.user, "--password-file", password.to_str().context("a path")?];
    let replay = [&["rejoin", "--replica", "s1", "--replay", "--yes"][..], &login].concat();
    sql::run(&s2, &["UPDATE d.t SET word='newer' WHERE id=2"]).await?;
    let refused =
        subcommand(&play, &replay).await.err().context("a newer write was overwritten")?;
    ensure!(refused.to_string().contains("has been changed or deleted"), "{refused}");
    ensure!(sql::number(&s2, heard).await? == 0, "all or none");
    sql::run(&s2, &["UPDATE d.t SET word='before' WHERE id=2"]).await?;
    subcommand(&play, &replay).await?;
    ensure!(sql::number(&s2, heard).await? == 2, "the source has them");
    follows(&play, "s1").await?;
    ready_names_the_source(&play).await?;
    compare::all_equal(&play).await?;
    play.end().await
}

/// A cluster whose source crashed while a COMMIT waited. `None` if the test took so long to kill it that the COMMIT
/// counts as stalled.
async fn crashed_during_a_commit(flavor: Flavor) -> Result<Option<Playground>> {
    let play = Playground::start_with_witness(flavor, &["--promote", "auto"]).await?;
    let (s1, others) = (play.server("s1")?, ["s2-agent", "witness-1"]);
    sql::run(&s1, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    compare::caught_up(&play).await?;
    let (mut client, mut observer) = (sql::connect(&s1).await?, sql::connect(&s1).await?);
    let evidence = async |is_wanted: fn(&str) -> bool| {
        wait::until("the agent stores its evidence", SOON, async || {
            let text = std::fs::read_to_string(play.dir().join("s1-agent/tail-evidence.json"))?;
            ensure!(is_wanted(&text), "{text}");
            Ok(text)
        })
        .await
    };
    evidence(|text| text.contains("watching")).await?;
    operator::stop(&play, &others, Signal::Kill).await?;
    let commit = tokio::spawn(async move { client.query_drop("INSERT INTO d.t VALUES (1)").await });
    while observer.query_first::<u64, _>(WAITER).await?.is_none() {}
    operator::stop(&play, &["s1"], Signal::Kill).await?;
    ensure!(commit.await?.is_err(), "the client got an OK");
    if !evidence(|text| !text.contains("watching")).await?.contains("server_ended") {
        return Ok(None);
    }
    operator::stop(&play, &["s1-agent"], Signal::Kill).await?;
    operator::start(&play, &others).await?;
    Ok(Some(play))
}

async fn rewind_cuts_what_no_quorum_has(flavor: Flavor) -> Result<()> {
    let play = loop {
        if let Some(play) = crashed_during_a_commit(flavor).await? {
            break play;
        }
    };
    let s1 = play.server("s1")?;
    is_source(&play, "s2").await?;
    play.restart("s1-agent").await?;
    let index = play.dir().join("s1/binlog.index").display().to_string();
    let said = operator::plimsoll(&["rewind", "--agent", &s1.agent.http, "--binlog-index", &index])
        .await?;
    ensure!(said.contains(".cut-at-"), "{said}");
    play.restart("s1").await?;
    follows(&play, "s1").await?;
    ensure!(sql::number(&s1, "SELECT COUNT(*) FROM d.t").await? == 0, "the row is there");
    compare::all_equal(&play).await?;
    play.end().await
}

/// Several commit groups wait, and one client is in the middle of a transaction.
async fn a_deposed_source_disconnects_its_clients_and_rejoins(flavor: Flavor) -> Result<()> {
    let play = started(flavor, &[]).await?;
    let s1 = play.server("s1")?;
    let mut open = sql::connect(&s1).await?;
    open.query_drop("BEGIN; INSERT INTO d.t VALUES (9, 'open')").await?;
    if flavor == Flavor::Mariadb {
        let groups = "SET GLOBAL binlog_commit_wait_count=3, binlog_commit_wait_usec=2000000";
        sql::run(&s1, &[groups]).await?;
    }
    play.signal("s1-agent", Signal::Kill).await?;
    let mut commits = JoinSet::new();
    for id in 10..18 {
        let mut client = sql::connect(&s1).await?;
        let insert = format!("INSERT INTO d.t VALUES ({id}, 'waits')");
        commits.spawn(async move { client.query_drop(insert).await });
    }
    waiter(&s1).await?;
    succeeded(&play, "s1").await?;
    let index = std::fs::read_to_string(play.dir().join("s1/binlog.index"))?;
    let rotated = index.lines().nth_back(1).context("the file before FLUSH BINARY LOGS")?;
    let original = std::fs::read(play.dir().join("s1").join(rotated))?;
    play.restart("s1-agent").await?;
    let answers = tokio::time::timeout(SOON, commits.join_all()).await.context("clients hang")?;
    ensure!(answers.iter().all(|answer| answer.is_err()), "{answers:?}");
    ensure!(open.query_drop("COMMIT").await.is_err(), "the open transaction has committed");
    follows(&play, "s1").await?;
    ensure!(play.server("s1")?.pid == s1.pid, "the server was restarted");
    ensure!(sql::number(&s1, "SELECT @@read_only").await? == 1, "it is writable");
    ensure!(sql::number(&s1, "SELECT COUNT(*) FROM d.t").await? == 2, "the tail is undone");

    let data = std::fs::read_dir(s1.agent.log.parent().context("the agent's folder")?)?;
    let mut paths = data.filter_map(|entry| Some(entry.ok()?.path()));
    let kept = paths.find(|path| path.to_string_lossy().contains("binlogs-of-epoch-"));
    let kept = kept.context("the binlogs were not kept")?;
    ensure!(index.lines().all(|file| kept.join(file).exists()), "{index}");
    ensure!(std::fs::read(kept.join(rotated))? == original, "the copy of {rotated} differs");
    ready_names_the_source(&play).await?;
    compare::all_equal(&play).await?;
    play.end().await
}
