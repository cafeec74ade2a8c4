//! The router acknowledges only what the quorum has, unless the operator has chosen otherwise; and a prepared
//! statement means the same on every connection.

use std::time::Duration;

use futures_util::future::join_all;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use serde_json::json;

use super::clients::{python, run, script};
use super::connect;
use super::reads::pools;
use crate::support::operator::{SOON, subcommand};
use crate::support::playground::{PLIMSOLL, Router};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] an_ok_needs_the_quorum,
    #[long_on_mysql] a_reused_gtid_confirms_nothing,
    observe_mode_needs_no_agent,
}

async fn start(flavor: Flavor, level: &str) -> Result<Playground> {
    let play =
        Playground::start_with_witness(flavor, &["--routers", "1", "--consistency", level]).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY)",
        "CREATE FUNCTION d.put(n INT) RETURNS INT DETERMINISTIC BEGIN INSERT INTO d.t VALUES (n); RETURN n; END",
        "CREATE PROCEDURE d.put_and_say(n INT) BEGIN INSERT INTO d.t VALUES (n); SELECT n; END",
    ];
    sql::run(&play.source()?, &setup).await?;
    compare::caught_up(&play).await?;
    Ok(play)
}

/// Every way to commit, with ids from `base` on. The last statement of each commits.
fn writes(base: u32) -> Vec<Vec<String>> {
    let all: [&[&str]; 8] = [
        &["INSERT INTO d.t VALUES (#)"],
        &["BEGIN", "INSERT INTO d.t VALUES (#)", "COMMIT AND CHAIN"],
        &["SET autocommit=0", "INSERT INTO d.t VALUES (#)", "SET autocommit=1"],
        &["SELECT d.put(#)"],
        &["CALL d.put_and_say(#)"],
        &["CREATE TABLE d.t# (id INT PRIMARY KEY)"],
        &["XA START '#'", "INSERT INTO d.t VALUES (#)", "XA END '#'", "XA PREPARE '#'"],
        &["XA START '#'", "INSERT INTO d.t VALUES (#)", "XA END '#'", "XA COMMIT '#' ONE PHASE"],
    ];
    let numbered = |(id, write): (u32, &[&str])| {
        write.iter().map(|sql| sql.replace('#', &id.to_string())).collect()
    };
    (base..).zip(all).map(numbered).collect()
}

/// Whether the client heard OK, as opposed to "outcome unknown".
async fn acknowledged(router: &Router, statements: &[String]) -> Result<bool> {
    let mut conn = connect(router).await?;
    let (last, before) = statements.split_last().context("a statement")?;
    for statement in before {
        conn.query_drop(statement).await.with_context(|| statement.clone())?;
    }
    // The first result is enough for a client to believe it.
    match async { conn.query_iter(last).await?.collect::<mysql_async::Row>().await }.await {
        Err(Error::Server(error)) if error.state == "08007" => Ok(false),
        done => done.map(|_| true).with_context(|| last.clone()),
    }
}

/// Writes in every way at once, and checks what each client hears.
async fn all_hear(router: &Router, base: u32, ok: bool) -> Result<()> {
    let all = writes(base);
    let mut old_protocol = python()?;
    old_protocol.arg(script("commits.py")).args([&router.host, &router.user]);
    old_protocol
        .args([router.port.to_string(), (base + 20).to_string()])
        .env("CLIENT_PASSWORD", &router.password);
    let insert = json!({ "sql": "INSERT INTO d.t VALUES (?)", "params": [base + 30] });
    let (heard, said, answer) = tokio::join!(
        join_all(all.iter().map(|write| acknowledged(router, write))),
        run(old_protocol, b""),
        http::post(&router.http, "/v1/query", insert),
    );
    let heard = heard.into_iter().collect::<Result<Vec<bool>>>()?;
    let wrong: Vec<_> = all.iter().zip(heard).filter(|(_, heard)| *heard != ok).collect();
    let (said, answer) = (said?, answer?);
    let (words, status) = if ok { ("ok ok ok\n", 200) } else { ("1105 1105 1105\n", 502) };
    ensure!(
        wrong.is_empty() && said.starts_with(words) && answer.0 == status,
        "{wrong:?}; {said}; {answer:?}"
    );
    Ok(())
}

async fn an_ok_needs_the_quorum(flavor: Flavor) -> Result<()> {
    // Without a quorum, the driver's strong read at login would fail before any write is tried.
    let play = start(flavor, "session").await?;
    let (source, router) = (play.source()?, play.router()?);
    all_hear(&router, 100, true).await?;
    let token = http::token(&source.agent.http).await?;
    for name in ["s2-agent", "witness-1"] {
        play.signal(name, Signal::Kill).await?;
    }
    let mut cancelled = connect(&router).await?;
    let kill = format!("KILL QUERY {}", cancelled.id());
    let cancelled =
        tokio::spawn(async move { cancelled.query_drop("INSERT INTO d.t VALUES (1)").await });
    let look = "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%'";
    wait::until("the INSERT waits", SOON, async || {
        ensure!(sql::number(&source, look).await? == 1, "not yet");
        Ok(())
    })
    .await?;
    connect(&router).await?.query_drop(kill).await?;
    ensure!(sql::number(&source, look).await? == 1, "the KILL has released the commit");
    sql::unprotect(&source, flavor).await?;
    all_hear(&router, 200, false).await?;
    let heard = cancelled.await?;
    ensure!(matches!(&heard, Err(Error::Server(error)) if error.state == "08007"), "{heard:?}");
    let retry = ["INSERT IGNORE INTO d.t VALUES (1)".to_owned()];
    ensure!(!acknowledged(&router, &retry).await?, "a retry vouches for the first attempt");

    let mut reader = connect(&router).await?;
    // Nobody is left to tell the router of the release.
    for name in ["s1-agent", "coordinator-1"] {
        play.signal(name, Signal::Kill).await?;
    }
    let strong = "/* plimsoll: consistency=strong max_wait=1h */ SELECT id FROM d.t";
    let waiting = tokio::spawn(async move { reader.query_drop(strong).await });
    let mut release = tokio::process::Command::new(PLIMSOLL);
    release.args(["release", "--yes", "--config"]).arg(play.dir().join("conf/s1-agent.toml"));
    let released = release.output().await?;
    ensure!(released.status.success(), "{released:?}");
    wait::until("the router takes writes", SOON, async || {
        ensure!(acknowledged(&router, &retry).await?, "not confirmed");
        Ok(())
    })
    .await?;
    all_hear(&router, 300, true).await?;
    waiting.await??;
    every_level_is_served(&mut connect(&router).await?, &token, 1000).await?;
    play.end().await
}

/// After a reset of the binlog, new commits get the GTIDs of transactions that the quorum has.
async fn a_reused_gtid_confirms_nothing(flavor: Flavor) -> Result<()> {
    let reset =
        if flavor == Flavor::Mysql { "RESET BINARY LOGS AND GTIDS" } else { "RESET MASTER" };
    for is_agent_frozen in [true, false] {
        let play = start(flavor, "strong").await?;
        let (source, mut conn) = (play.source()?, connect(&play.router()?).await?);
        for id in 1..=20 {
            conn.query_drop(format!("INSERT INTO d.t VALUES ({id})")).await?;
        }
        if is_agent_frozen {
            play.signal("s1-agent", Signal::Stop).await?;
        }
        sql::unprotect(&source, flavor).await?;
        sql::run(&source, &[reset]).await?;
        // The agent may hold it instead.
        let insert = conn.query_drop("INSERT INTO d.t VALUES (21)");
        let answer = tokio::time::timeout(Duration::from_secs(7), insert).await;
        ensure!(!matches!(answer, Ok(Ok(()))), "OK; the agent was frozen: {is_agent_frozen}");
        for name in ["s1-agent", "s1"] {
            play.signal(name, Signal::Kill).await?;
        }
        play.end().await?;
    }
    Ok(())
}

/// Without agents. A statement that waited for them would outlast the test.
async fn every_level_is_served(conn: &mut Conn, token: &str, id: u32) -> Result<()> {
    conn.query_drop("SET plimsoll_max_wait = '1h'").await?;
    conn.query_drop(format!("INSERT INTO d.t VALUES ({id})")).await?;
    for scope in ["", "GLOBAL"] {
        let shown = conn.query_drop(format!("SHOW PLIMSOLL {scope} TIMESTAMP")).await;
        ensure!(shown.is_err(), "no token can cover the write");
    }
    let [after, request] = ["after", "request_token"].map(|name| format!("{name}={token}"));
    for hint in ["consistency=strong", "consistency=bounded=1ms", &after, &request] {
        for lock in ["", "FOR UPDATE"] {
            let read = format!("/* plimsoll: {hint} */ SELECT id FROM d.t WHERE id = {id} {lock}");
            ensure!(conn.query_first(&read).await? == Some(id), "{read}");
        }
    }
    Ok(())
}

async fn observe_mode_needs_no_agent(flavor: Flavor) -> Result<()> {
    let play = start(flavor, "strong").await?;
    let (source, router) = (play.source()?, play.router()?);
    statements_keep_their_meaning(connect(&router).await?).await?;
    subcommand(&play, &["protect", "off"]).await?;
    let (mut conn, mut direct) = (connect(&router).await?, sql::connect(&source).await?);
    for id in 1..=60 {
        let (writer, level) =
            if id % 2 == 0 { (&mut conn, "session") } else { (&mut direct, "strong") };
        writer.query_drop(format!("INSERT INTO d.t VALUES ({id})")).await?;
        let read = format!("SELECT /* plimsoll: consistency={level} */ COUNT(*) FROM d.t");
        ensure!(conn.query_first(read).await? == Some(id), "a {level} read misses row {id}");
    }
    sql::run(&source, &[pools::TABLE]).await?;
    let paused = pools::pause_replica(&play).await?;
    pools::writes_are_seen(&router, 0).await.context("in observe mode")?;
    paused.disconnect().await?;
    let token = http::token(&source.agent.http).await?;
    for name in ["s1-agent", "s2-agent", "witness-1", "coordinator-1"] {
        play.signal(name, Signal::Kill).await?;
    }
    conn.query_drop("INSERT INTO d.t VALUES (61)").await?;
    ensure!(conn.query_first("SELECT COUNT(*) FROM d.t").await? == Some(61), "its own write");
    pools::writes_are_seen(&router, 2).await.context("without agents")?;
    every_level_is_served(&mut conn, &token, 1000).await?;
    all_hear(&router, 100, true).await?;
    play.end().await
}

/// A read is prepared at the replica, and again at the source when a transaction executes it.
async fn statements_keep_their_meaning(mut conn: Conn) -> Result<()> {
    for name in ["b", "a"] {
        conn.query_drop(format!("CREATE DATABASE {name}")).await?;
        conn.query_drop(format!("USE {name}")).await?;
        conn.query_drop(format!("CREATE TABLE t AS SELECT '{name}' AS v")).await?;
    }
    let read = "SELECT v, \"v\", CHAR_LENGTH('é') FROM t";
    wait::until("reads go to the replica", SOON, async || {
        conn.query_drop(read).await?;
        let status: Vec<(String, String)> = conn.query("SHOW PLIMSOLL STATUS").await?;
        ensure!(status.contains(&("last_statement_at".into(), "s2".into())), "{status:?}");
        Ok(())
    })
    .await?;
    let prepared = conn.prep(read).await?;
    for change in ["USE b", "SET sql_mode='ANSI_QUOTES'", "SET NAMES latin1", "BEGIN"] {
        conn.query_drop(change).await?;
    }
    let old: Option<(String, String, u8)> = conn.exec_first(&prepared, ()).await?;
    ensure!(old == Some(("a".into(), "v".into(), 1)), "as prepared: {old:?}");
    let new: Option<(String, String, u8)> = conn.query_first(read).await?;
    ensure!(new == Some(("b".into(), "b".into(), 2)), "the session afterwards: {new:?}");
    Ok(conn.disconnect().await?)
}
