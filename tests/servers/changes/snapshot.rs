//! `plimsoll tail --snapshot`: existing rows and then changes, under concurrent writes and interruptions.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use mysql_async::prelude::Queryable;
use tokio::process::Command;

use super::consumers::{Tail, acknowledged};
use super::feed::Feed;
use super::model::Model;
use crate::support::operator::{SOON, plimsoll, stop};
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, on_both_flavors, programs, sql,
    wait,
};

on_both_flavors! { #[long_on_mysql] a_snapshot_and_its_changes_give_the_tables }

/// Columns and keys that a SELECT shows differently from the binlog.
const UNUSUAL: &[&str] = &[
    "CREATE DATABASE odd",
    "CREATE TABLE odd.t (z INT(5) ZEROFILL, b BIGINT ZEROFILL, d DECIMAL(6,2) ZEROFILL, f FLOAT(7,3), \
     s SET('a', '', 'b'), e ENUM('é', 'b') CHARACTER SET latin1, `x y` CHAR(3) NOT NULL, k INT NOT NULL, \
     g INT AS (k + 1), UNIQUE (k, `x y`))",
    "INSERT INTO odd.t (z, b, d, f, s, e, `x y`, k) VALUES (1, 2, 0.5, 1.1, 6, 1, 'a ', 1), \
     (0, 0, 10, 0, 3, 2, '', 2)",
    "CREATE TABLE odd.parent (id INT PRIMARY KEY, filler TEXT)",
    "CREATE TABLE odd.child (id INT, FOREIGN KEY (id) REFERENCES odd.parent (id))",
    "CREATE TABLE odd.isam (id INT) ENGINE=MyISAM",
    "INSERT INTO odd.parent VALUES (1, 'it''s')",
    "INSERT INTO odd.child VALUES (1)",
    "INSERT INTO odd.isam VALUES (1)",
];
const VERSIONED: &[&str] = &[
    "CREATE DATABASE past",
    "CREATE TABLE past.t (id INT PRIMARY KEY, v INT) WITH SYSTEM VERSIONING",
    "INSERT INTO past.t VALUES (1, 1)",
    "UPDATE past.t SET v = 2",
];
const BUSY: &[&str] = &[
    "CREATE DATABASE w",
    "CREATE TABLE w.keyed (id INT AUTO_INCREMENT PRIMARY KEY, n INT NOT NULL)",
    "CREATE TABLE w.keyless (n INT)",
    "INSERT INTO w.keyed (n) SELECT 0 FROM information_schema.COLLATIONS a, information_schema.ENGINES b LIMIT 1200",
];

/// A snapshot has the same rows and keys as `changes`, the model of all earlier lines of the feed.
pub async fn has_rows_of(changes: &Model, source: &Server, flags: &[&str]) -> Result<()> {
    let (mut feed, mut snapshot) = (Feed::with_snapshot(source, source, flags)?, Model::default());
    feed.snapshot().await?.into_iter().try_for_each(|line| snapshot.take(line))?;
    snapshot.equals(changes).with_context(|| format!("the snapshot with {flags:?}"))
}

async fn a_snapshot_and_its_changes_give_the_tables(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let (source, s2) = (play.source()?, play.server("s2")?);
    let (mut feed, mut changes) = (Feed::open(&source, &[]).await?, Model::default());
    let versioned = if flavor == Flavor::Mariadb { VERSIONED } else { &[] };
    sql::run(&source, &[UNUSUAL, versioned].concat()).await?;
    feed.read().await?.into_iter().try_for_each(|line| changes.take(line))?;
    has_rows_of(&changes, &source, &[]).await?;

    sql::run(&source, BUSY).await?;
    for server in [&source, &s2] {
        let (mut feed, mut model) = (None, Model::default());
        let lines = while_writing(&source, async || {
            compare::caught_up(&play).await?;
            feed.insert(Feed::with_snapshot(&source, server, &["--tables=w.*"])?).snapshot().await
        });
        let (rows, later) = (lines.await?, feed.context("no feed")?.read().await?);
        ensure!(later.iter().any(|line| line["op"] == "update"), "no change after the snapshot");
        ensure!(
            rows.iter().all(|line| line["table"]["database"] != "odd"),
            "the filter is ignored"
        );
        rows.into_iter().chain(later).try_for_each(|line| model.take(line))?;
        ensure!(model.compare(&source, "w").await.context(server.name.clone())? > 2000);
    }
    an_interrupted_consumer_starts_again(&play).await?;
    sql_makes_a_copy(&play).await?;
    play.end().await
}

/// Two clients write before, during and after `work`.
async fn while_writing<T>(source: &Server, work: impl AsyncFnOnce() -> Result<T>) -> Result<T> {
    let done = AtomicBool::new(false);
    let writer = async |first: u32| {
        let mut conn = sql::connect(source).await?;
        for id in (first..1200).step_by(14).cycle() {
            let last = done.load(Ordering::Relaxed);
            let transaction = format!(
                "BEGIN; UPDATE w.keyed SET n = n + 1 WHERE id = {id}; INSERT INTO w.keyed (n) VALUES (-1); \
                 INSERT INTO w.keyless VALUES ({id}); COMMIT"
            );
            conn.query_drop(transaction).await?;
            if last {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        anyhow::Ok(conn.disconnect().await?)
    };
    let working = async {
        let result = work().await;
        done.store(true, Ordering::Relaxed);
        result
    };
    Ok(tokio::try_join!(writer(1), writer(2), working)?.2)
}

async fn an_interrupted_consumer_starts_again(play: &Playground) -> Result<()> {
    let (source, s2) = (play.source()?, play.server("s2")?);
    // More than the pipe and the sockets hold, so a snapshot that nobody reads cannot end.
    let large = [
        "CREATE DATABASE big",
        "CREATE TABLE big.t (id INT PRIMARY KEY, v LONGBLOB)",
        "INSERT INTO big.t SELECT id, REPEAT('x', 250000) FROM w.keyed WHERE id <= 80",
    ];
    sql::run(&source, &large).await?;
    compare::caught_up(play).await?;
    let flags = ["--consumer=index", "--tables=big.*"];
    let started = async |server: &Server| {
        let mut feed = Feed::with_snapshot(&source, server, &flags)?;
        ensure!(feed.next().await?.is_some_and(|line| line["op"] == "snapshot_start"));
        Ok(feed)
    };
    let incomplete = async |mut feed: Feed| {
        let said = feed.snapshot().await.err().context("the snapshot has ended")?.to_string();
        ensure!(said.contains("PLM554") && said.contains("incomplete"), "{said}");
        Ok(said)
    };
    let feed = started(&s2).await?;
    stop(play, &["s2-agent"], Signal::Kill).await?;
    incomplete(feed).await?;
    let said = plimsoll(&["tail", "--agent", &source.agent.http, flags[0], flags[1]]).await.err();
    ensure!(
        said.is_some_and(|said| said.to_string().contains("PLM554")),
        "it resumed without the rows"
    );

    let feed = started(&source).await?;
    sql::run(&source, &["TRUNCATE big.t", "INSERT INTO big.t VALUES (1, 'a')"]).await?;
    ensure!(incomplete(feed).await?.contains("`big`.`t`"));

    // Into a file: the position of a pipe trails its output.
    let arguments = [&flags[..], &["--snapshot"]].concat();
    let tail = Tail::start(play, "index", &source.agent.http, &arguments)?;
    let lines = tail.until("the snapshot ends", |lines| lines.len() >= 3).await?;
    ensure!(lines.len() == 3 && lines[2]["op"] == "snapshot_end", "{lines:?}");
    wait::until("the snapshot is acknowledged", SOON, async || {
        ensure!(Some(acknowledged(play, "index").await?) >= lines[2]["lsn"].as_u64());
        Ok(())
    })
    .await?;
    tail.kill().await?;
    sql::run(&source, &["INSERT INTO big.t VALUES (2, 'b')"]).await?;
    let lines = Feed::with_snapshot(&source, &source, &flags)?.read().await?;
    ensure!(lines.len() == 1 && lines[0]["after"]["id"] == 2, "{lines:?}");
    Ok(())
}

/// The target is s2, whose agent has stopped.
async fn sql_makes_a_copy(play: &Playground) -> Result<()> {
    let (source, target) = (play.source()?, play.server("s2")?);
    sql::run(&source, &["DROP DATABASE IF EXISTS past"]).await?;
    let drops = ["past", "odd", "w", "big", "feed_mark"]
        .map(|name| format!("DROP DATABASE IF EXISTS {name}"));
    sql::run(&target, &drops.each_ref().map(String::as_str)).await?;
    let pipe = || {
        let mut tail = Command::new(PLIMSOLL);
        tail.args(["tail", "--agent", &source.agent.http, "--snapshot", "--format=sql"]);
        tail.args(["--consumer=copy", "--place=plimsoll.feed"]);
        let mut tail = tail.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let script: Stdio = tail.stdout.take().context("a pipe")?.try_into()?;
        let mut client = programs::client(&target)?;
        client.stdin(script).kill_on_drop(true);
        anyhow::Ok((tail, client))
    };
    let (mut tail, mut client) = pipe()?;
    let mut client = while_writing(&source, async || {
        let client = client.spawn()?;
        wait::until("the snapshot is loaded", SOON, async || {
            ensure!(sql::number(&target, "SELECT lsn FROM plimsoll.feed").await? > 0);
            Ok(())
        })
        .await?;
        Ok(client)
    })
    .await?;
    wait::until("the copy is equal", SOON, async || compare::equal(&source, &target).await).await?;
    tail.kill().await?;
    client.wait().await?;
    let (_tail, mut client) = pipe()?;
    let done =
        client.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?.wait_with_output().await?;
    let said = String::from_utf8_lossy(&done.stderr);
    ensure!(said.contains("ERROR 1690"), "a second snapshot was loaded: {said}");
    Ok(())
}
