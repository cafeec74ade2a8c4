//! `--until now`: each run of `tail --source` or `mirror` ends with everything that was committed before it.

use std::io::{BufRead, BufReader, PipeReader};

use serde_json::Value;

use super::job::Job;
use super::server::{Kind, Server};
use crate::support::postgres::{Role, Standalone, rows};
use crate::support::random::Choices;
use crate::support::{Context, Flavor, Result, ensure, on_both_flavors};

on_both_flavors!(
    each_run_has_what_was_committed_before_it;
    mariadb: a_pipe_repeats_a_bounded_part_and_loses_nothing, a_mirror_ends_with_the_source_s_rows
);

const SHOP: &str = "CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, v LONGTEXT); \
    CREATE TABLE shop.other (id INT)";
const IDS: &str = "SELECT CONCAT(id) FROM shop.t ORDER BY id";

async fn each_run_has_what_was_committed_before_it(flavor: Flavor) -> Result<()> {
    let kind = if flavor == Flavor::Mysql { Kind::Mysql } else { Kind::Mariadb };
    let server = Server::start(kind, 1, "").await?;
    server.run(&format!("SET sql_log_bin = 0; {SHOP}; INSERT INTO shop.t VALUES (0, '')")).await?;
    let mut changes = Job::tail("reader", server.port, "--until now --tables shop.t")?;
    let mut all = Job::tail("reader", server.port, "--until now --tables shop.t --snapshot")?;
    let (mut choices, mut last) = (Choices::new("runs until now"), 0);
    // The binlog is empty at the first run, and has nothing new at the last.
    let ends = ["INSERT INTO shop.other VALUES (1)", "FLUSH BINARY LOGS", "DO 1"];
    for end in ends.into_iter().map(Some).chain([None]) {
        tokio::try_join!(changes.succeeds(), all.succeeds())?;
        let expected = server.rows(IDS).await?;
        ensure!(all.ids()? == expected, "{:?} before {end:?}: {}", all.ids()?, all.said());
        ensure!(changes.ids()? == expected[1..], "{:?} before {end:?}", changes.ids()?);
        let Some(end) = end else { break };
        for _ in 0..if end == "DO 1" { 0 } else { choices.pick(1..20_u64) } {
            last += 2;
            server
                .run(&format!("INSERT INTO shop.t VALUES ({}, ''), ({last}, '')", last - 1))
                .await?;
        }
        server.run(end).await?;
        changes.start()?;
        all.start()?;
    }
    server.only_read()
}

/// The ids of all rows in the pipe, and the last token.
async fn read(pipe: PipeReader) -> Result<(Vec<u64>, String)> {
    let reading = move || {
        let (mut ids, mut token) = (Vec::new(), String::new());
        for line in BufReader::new(pipe).lines() {
            let line: Value = serde_json::from_str(&line?)?;
            ids.extend(line["after"]["id"].as_u64());
            token = line["token"].as_str().context("no token")?.to_owned();
        }
        Ok((ids, token))
    };
    tokio::task::spawn_blocking(reading).await?
}

async fn a_pipe_repeats_a_bounded_part_and_loses_nothing(_: Flavor) -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    server.run(SHOP).await?;
    let mut tail = Job::tail("reader", server.port, "--until now")?;
    tail.succeeds().await?;
    // 4 MiB are less than five of these rows.
    for id in 1..=8 {
        server.run(&format!("INSERT INTO shop.t VALUES ({id}, REPEAT('x', 1000000))")).await?;
    }
    drop(tail.start_piped()?);
    tail.fails_with("has closed standard output").await?;

    // A reader that fails after the end of its input looks like this one.
    let mut token = String::new();
    for first in [1, 4] {
        let ids;
        (ids, token) = read(tail.start_piped()?).await?;
        tail.succeeds().await?;
        ensure!(ids == Vec::from_iter(first..=8), "{ids:?}: {}", tail.said());
        ensure!(tail.said().contains("prints them again"), "{}", tail.said());
    }
    server.run("INSERT INTO shop.t VALUES (9, '')").await?;
    tail.arguments.push(format!("--from={token}"));
    let (ids, _) = read(tail.start_piped()?).await?;
    ensure!(ids == [9], "{ids:?}: {}", tail.said());
    tail.succeeds().await
}

async fn a_mirror_ends_with_the_source_s_rows(_: Flavor) -> Result<()> {
    let source = Server::start(Kind::Mariadb, 1, "");
    let (server, postgres) = tokio::try_join!(source, Standalone::start(&[]))?;
    server
        .run(&format!("{SHOP}; INSERT INTO shop.t SELECT seq, '' FROM shop.seq_1_to_500"))
        .await?;
    let (port, to) = (server.port, postgres.address);
    let mut mirror = Job::new(&format!(
        "mirror mysql://reader@127.0.0.1:{port}/shop postgres://plimsoll@{to}/app --until now"
    ))?;
    let reader = postgres.connect(Role::Superuser).await?;
    for next in [
        Some("DELETE FROM shop.t WHERE id % 3 = 0; CREATE DATABASE elsewhere"),
        // The log does not determine these rows, so the table is copied again.
        Some("DELETE FROM shop.t WHERE id < 9; ALTER TABLE shop.t ADD n INT AUTO_INCREMENT UNIQUE"),
        Some("DO 1"),
        None,
    ] {
        mirror.succeeds().await?;
        let copied = rows(&reader, IDS).await.with_context(|| mirror.said())?;
        ensure!(copied == server.rows(IDS).await?, "before {next:?}: {}", mirror.said());
        let Some(next) = next else { break };
        server.run(next).await?;
        mirror.start()?;
    }
    Ok(())
}
