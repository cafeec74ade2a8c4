//! A server that was the source comes back where it is not simple: it was shut down instead of killed, or
//! the one that followed it has died too.

use std::time::Duration;

use serde_json::{Value, json};

use super::{follows, succeeded};
use crate::support::operator::{SOON, promotable, subcommand};
use crate::support::playground::NO_REPAIR;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, process,
    sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] what_a_shutdown_let_through_is_held_until_dropped,
    #[long_on_mysql] a_ddl_that_a_shutdown_let_through_is_named,
    #[long_on_mysql] it_takes_over_from_its_successor,
}

const TABLE: [&str; 2] =
    ["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY) ENGINE=InnoDB"];

/// Returns when the server takes writes, by the coordinator's word too.
pub async fn is_source(play: &Playground, name: &str) -> Result<()> {
    wait::until("the next source is open", SOON, async || {
        let status = http::json(&play.coordinator()?, "/v1/status").await?;
        ensure!(status["source"] == name, "{}", status["alarms"]);
        let closed = sql::number(&play.server(name)?, "SELECT @@GLOBAL.read_only").await?;
        ensure!(closed == 0, "{name} is closed");
        Ok(())
    })
    .await
}

/// Returns when the server stays out with an alarm that says `why`.
pub async fn is_held(play: &Playground, name: &str, why: &str) -> Result<()> {
    wait::until("it stays out", SOON, async || {
        let status = http::json(&play.server(name)?.agent.http, "/v1/status").await?;
        ensure!(status["serving"] == false, "it follows: {status}");
        let status = status.to_string();
        ensure!(status.contains("PLM744") && status.contains(why), "{status}");
        Ok(())
    })
    .await
}

/// Asks the source s1 to end while each of `transactions` waits at its COMMIT for a quorum that none of them gets,
/// and starts it again when another server has its place. What a shutdown lets through is in its tables.
async fn shut_down_under(
    play: &Playground,
    transactions: &[&'static [&'static str]],
) -> Result<()> {
    let source = play.server("s1")?;
    play.signal("s1-agent", Signal::Stop).await?;
    let mut waiting = Vec::new();
    for &transaction in transactions {
        let at = source.clone();
        waiting.push(tokio::spawn(async move { sql::run(&at, transaction).await }));
        let last = transaction.last().context("no statement")?;
        let running = format!(
            "SELECT COUNT(*) FROM information_schema.processlist \
             WHERE user = '{}' AND info = '{last}'",
            source.user
        );
        let expected = u64::try_from(waiting.len())?;
        wait::until("it has come to its last statement", SOON, async || {
            ensure!(sql::number(&source, &running).await? == expected, "not yet");
            Ok(())
        })
        .await?;
        // Only the first commit group shows as waiting for an ACK; the next one queues behind it.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    ensure!(waiting.iter().all(|one| !one.is_finished()), "nobody has acknowledged them");
    play.signal("s1", Signal::Terminate).await?;
    process::exits("the server has ended", SOON, source.pid).await?;
    for one in waiting {
        // MySQL tells the client OK, MariaDB ends its connection; both have its rows.
        println!("acknowledged: {}", one.await?.is_ok());
    }
    play.signal("s1-agent", Signal::Kill).await?;
    let next = succeeded(play, "s1").await?;
    is_source(play, &next).await?;
    play.restart("s1-agent").await?;
    play.restart("s1").await
}

/// What is there before.
const ROWS: [&str; 6] = [
    "CREATE TABLE d.keyed (id INT PRIMARY KEY, word VARCHAR(20), much TEXT) ENGINE=InnoDB",
    "CREATE TABLE d.child (id INT PRIMARY KEY, parent INT NOT NULL, \
     FOREIGN KEY (parent) REFERENCES d.keyed (id)) ENGINE=InnoDB",
    "CREATE TABLE d.keyless (number INT, word VARCHAR(20)) ENGINE=InnoDB",
    "INSERT INTO d.keyed VALUES (1, 'one', 'x'), (2, 'two', NULL), (3, 'three', 'z'), (9, 'nine', '')",
    "INSERT INTO d.child VALUES (1, 9)",
    "INSERT INTO d.keyless VALUES (1, 'twin'), (1, 'twin'), (2, NULL)",
];

/// Each row gets the key that the one before it had: only backwards can that be undone row by row.
const LET_THROUGH: [&[&str]; 2] = [
    &[
        "BEGIN",
        "INSERT INTO d.keyed VALUES (20, 'let through', REPEAT('m', 5000))",
        "INSERT INTO d.child VALUES (2, 20)",
        "UPDATE d.keyed SET id = id + 1 WHERE id < 9 ORDER BY id DESC",
        "UPDATE d.keyed SET word = 'other', much = NULL WHERE id IN (2, 20)",
        "DELETE FROM d.child WHERE id = 1",
        "DELETE FROM d.keyed WHERE id IN (3, 9)",
        "COMMIT",
    ],
    &[
        "BEGIN",
        "DELETE FROM d.keyless WHERE number = 1 LIMIT 1",
        "UPDATE d.keyless SET word = 'was null' WHERE number = 2",
        "INSERT INTO d.keyless VALUES (3, 'three')",
        "COMMIT",
    ],
];

/// It is in the tables of the former source, and nowhere else. Once an operator drops it, that server follows
/// without it, and can be the source again.
async fn what_a_shutdown_let_through_is_held_until_dropped(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &[["--promote", "auto"], NO_REPAIR].concat()).await?;
    let source = play.source()?;
    sql::run(&source, &TABLE).await?;
    sql::run(&source, &ROWS).await?;
    compare::all_equal(&play).await?;
    let names = sql::gtids(&source, flavor).await?;
    shut_down_under(&play, &LET_THROUGH).await?;
    is_held(&play, "s1", "may have heard OK").await?;
    let (agent, show) = (play.server("s1")?.agent.http, json!({ "do": "show" }));
    let tail: Value = serde_json::from_str(&http::post(&agent, "/v1/rejoin", show).await?.1)?;
    for (id, expected) in [(&json!("another tail"), 409), (&tail["id"], 200)] {
        let answer = http::post(&agent, "/v1/rejoin", json!({ "do": "drop", "id": id })).await?;
        ensure!(answer.0 == expected, "{answer:?}");
    }
    // Wherever that finds it, it is undone once.
    for pause in [100, 300, 500] {
        tokio::time::sleep(Duration::from_millis(pause)).await;
        play.signal("s1-agent", Signal::Kill).await?;
        play.restart("s1-agent").await?;
    }
    follows(&play, "s1").await?;
    let s1 = play.server("s1")?;
    let now = sql::gtids(&s1, flavor).await?;
    ensure!(now == names, "its GTIDs are those of the log: {now}, not {names}");
    let data = s1.agent.log.parent().context("the agent's folder")?;
    let kept = std::fs::read_dir(data)?.filter_map(|entry| Some(entry.ok()?.path()));
    let kept: Vec<_> = kept.filter(|path| path.to_string_lossy().contains("undone-of-")).collect();
    ensure!(kept.len() == 2, "as SQL and as events: {kept:?}");
    let sql = kept.iter().find(|path| path.extension().is_some_and(|end| end == "sql"));
    let text = std::fs::read_to_string(sql.context("no SQL")?)?;
    ensure!(text.contains("'let through'") && text.contains("DELETE FROM `d`.`child`"), "{text}");

    ready_names_the_source(&play).await?;
    sql::run(&play.source()?, &["INSERT INTO d.keyed VALUES (20, 'later', NULL)"]).await?;
    compare::all_equal(&play).await?;
    promotable(&play, "s1").await?;
    subcommand(&play, &["switchover", "--to", "s1"]).await?;
    is_source(&play, "s1").await?;
    sql::run(&play.server("s1")?, &["INSERT INTO d.keyless VALUES (4, 'again')"]).await?;
    ready_names_the_source(&play).await?;
    compare::all_equal(&play).await?;
    play.end().await
}

/// A table cannot be taken back by rows. The server stays out, and says for what.
async fn a_ddl_that_a_shutdown_let_through_is_named(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &[["--promote", "auto"], NO_REPAIR].concat()).await?;
    sql::run(&play.source()?, &TABLE).await?;
    compare::all_equal(&play).await?;
    shut_down_under(&play, &[&["CREATE TABLE d.unknown (id INT PRIMARY KEY)"]]).await?;
    is_held(&play, "s1", "CREATE TABLE d.unknown").await?;
    let dropped = subcommand(&play, &["rejoin", "--replica", "s1", "--drop", "--yes"]).await;
    let refused = dropped.err().context("DDL cannot be dropped")?.to_string();
    ensure!(refused.contains("cannot be undone") && refused.contains("PLM780"), "{refused}");
    ensure!(
        sql::number(&play.server("s1")?, "SELECT COUNT(*) FROM d.unknown").await? == 0,
        "it is there"
    );
    play.end().await
}

pub async fn ready_names_the_source(play: &Playground) -> Result<()> {
    wait::until("the ready file names the source", SOON, async || {
        let said = http::json(&play.coordinator()?, "/v1/status").await?;
        ensure!(said["source"] == play.source()?.name, "not yet");
        Ok(())
    })
    .await
}

/// It has not heard how its own epoch ended when its successor dies: nobody but itself can go on.
async fn it_takes_over_from_its_successor(flavor: Flavor) -> Result<()> {
    let few = ["--promote", "auto", "--replicas", "1", "--witnesses", "1"];
    let play = Playground::start_with(flavor, &few).await?;
    sql::run(&play.source()?, &TABLE).await?;
    sql::run(&play.source()?, &["INSERT INTO d.t VALUES (1)"]).await?;
    for name in ["s1-agent", "s1"] {
        play.signal(name, Signal::Kill).await?;
    }
    is_source(&play, "s2").await?;
    sql::run(&play.server("s2")?, &["INSERT INTO d.t VALUES (2)"]).await?;
    for name in ["s2-agent", "s2"] {
        play.signal(name, Signal::Kill).await?;
    }
    play.restart("s1-agent").await?;
    play.restart("s1").await?;
    is_source(&play, "s1").await?;
    let s1 = play.server("s1")?;
    ensure!(sql::number(&s1, "SELECT SUM(id) FROM d.t").await? == 3, "what s2 acknowledged");
    sql::run(&s1, &["INSERT INTO d.t VALUES (4)"]).await?;
    play.restart("s2-agent").await?;
    play.restart("s2").await?;
    ready_names_the_source(&play).await?;
    compare::all_equal(&play).await?;
    play.end().await
}
