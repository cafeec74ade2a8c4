//! `tail` as a service or a cron job in a cluster.

use std::fs::{self, File};
use std::process::Stdio;

use serde_json::Value;
use tokio::process::Command;

use super::feed::witness;
use crate::support::operator::SOON;
use crate::support::playground::PLIMSOLL;
use crate::support::{
    Context, Flavor, Playground, Result, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors!(
    a_consumer_starts_at_a_position_of_the_source;
    mariadb: runs_until_now_get_each_change_once, only_a_stalled_consumer_lags
);

const SHOP: [&str; 3] =
    ["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)", "CREATE TABLE d.u (id INT)"];

async fn start(flavor: Flavor, more: &[&str]) -> Result<Playground> {
    let arguments = [&["--replicas=0", "--witnesses=1"], more].concat();
    let play = Playground::start_with(flavor, &arguments).await?;
    sql::run(&play.source()?, &SHOP).await?;
    Ok(play)
}

async fn insert(play: &Playground, id: u64) -> Result<()> {
    sql::run(&play.source()?, &[&format!("INSERT INTO d.t VALUES ({id})")]).await
}

/// The ids that one run at the witness prints into a file. An error has its message.
async fn run(play: &Playground, options: &[&str]) -> Result<Vec<u64>> {
    let path = play.dir().join("batch");
    let mut tail = Command::new(PLIMSOLL);
    tail.args(["tail", "--agent", &witness(play)?, "--until=now", "--tables=d.t"]).args(options);
    tail.stdout(File::create(&path)?).stderr(Stdio::piped()).kill_on_drop(true);
    let done = tokio::time::timeout(SOON, tail.spawn()?.wait_with_output()).await;
    let done = done.with_context(|| format!("{options:?}: it does not end"))??;
    ensure!(done.status.success(), "{options:?}: {}", String::from_utf8_lossy(&done.stderr));
    let mut ids = Vec::new();
    for line in fs::read_to_string(path)?.lines() {
        ids.extend(serde_json::from_str::<Value>(line)?["after"]["id"].as_u64());
    }
    Ok(ids)
}

async fn runs_until_now_get_each_change_once(flavor: Flavor) -> Result<()> {
    let play = start(flavor, &[]).await?;
    for (ids, ends_with_other_table) in [(vec![1, 2], false), (vec![3], true), (vec![], false)] {
        for id in &ids {
            insert(&play, *id).await?;
        }
        if ends_with_other_table {
            sql::run(&play.source()?, &["INSERT INTO d.u VALUES (9)"]).await?;
        }
        let printed = run(&play, &["--consumer=cron", "--from=earliest"]).await?;
        ensure!(printed == ids, "{printed:?} instead of {ids:?}");
    }
    play.end().await
}

async fn only_a_stalled_consumer_lags(flavor: Flavor) -> Result<()> {
    let play = start(flavor, &[]).await?;
    let (agent, coordinator) = (witness(&play)?, play.coordinator()?);
    run(&play, &["--consumer=stopped", "--from=earliest"]).await?;
    let mut running = Vec::new();
    // Their few lines fit into their pipes, so their stored positions stay before those.
    for (name, options) in [
        ("pipe", &["--agent", &agent][..]),
        ("merged", &["--clusters", &coordinator]),
        ("script", &["--agent", &agent, "--format=sql", "--place=feed.place"]),
    ] {
        let mut tail = Command::new(PLIMSOLL);
        tail.args(["tail", "--from=earliest", "--consumer", name]).args(options);
        running.push(tail.stdout(Stdio::piped()).kill_on_drop(true).spawn()?);
    }
    insert(&play, 1).await?;
    wait::until("only one consumer lags", SOON, async || {
        let (_, text) = http::get(&coordinator, "/metrics").await?;
        let lag = |name: &str| {
            let start = format!("plimsoll_consumer_lag_seconds{{consumer=\"{name}\"}} ");
            let value =
                text.lines().find_map(|line| line.strip_prefix(&start)?.parse::<f64>().ok());
            value.with_context(|| format!("{name}: {text}"))
        };
        // By their stored positions, the others would be at least as far behind.
        for name in ["pipe", "merged", "script"] {
            ensure!(lag(name)? + 3.0 < lag("stopped")?, "{name}: {text}");
        }
        Ok(())
    })
    .await?;
    let status = http::json(&coordinator, "/v1/status").await?;
    let consumers = status["consumers"].as_array().context("no consumers")?;
    let stored = |name: &str| {
        consumers
            .iter()
            .find(|it| it["name"] == name)
            .and_then(|it| it["acknowledged_lsn"].as_u64())
    };
    ensure!(stored("pipe") <= stored("stopped"), "the position of a pipe has moved: {status}");
    drop(running);
    play.end().await
}

async fn a_consumer_starts_at_a_position_of_the_source(flavor: Flavor) -> Result<()> {
    let play = start(flavor, &[]).await?;
    let source = play.source()?;
    // The log has its first GTID set by then.
    run(&play, &["--from=latest"]).await?;
    insert(&play, 1).await?;
    let starts = [sql::binlog_end(&source, flavor).await?, sql::gtids(&source, flavor).await?];
    for (name, from) in ["position", "gtids"].into_iter().zip(&starts) {
        let (first, second) = if name == "position" { (2, 3) } else { (4, 5) };
        let options = ["--consumer", name, "--from", from];
        insert(&play, first).await?;
        let printed = run(&play, &options).await?;
        ensure!(printed == Vec::from_iter(2..=first), "{from}: {printed:?}");
        insert(&play, second).await?;
        let printed = run(&play, &options).await?;
        ensure!(printed == [second], "{from}, resumed: {printed:?}");
    }
    let (file, offset) = starts[0].split_once(':').context("no offset")?;
    let inside = format!("{file}:{}", offset.parse::<u64>()? - 1);
    let foreign = format!(
        "{},{}",
        starts[1],
        match flavor {
            Flavor::Mariadb => "9-9-9",
            Flavor::Mysql => "11111111-71ca-11e1-9e33-c80aa9429562:1-3",
        }
    );
    for (consumer, from, words) in [
        ("gtids", starts[0].as_str(), "PLM725"),
        ("new", &inside, "inside a transaction"),
        ("new", &format!("{file}:999999999"), "not in this member's log"),
        ("new", &foreign, "no GTID set that the source has had"),
    ] {
        let ran = run(&play, &["--consumer", consumer, "--from", from]).await;
        ensure!(
            ran.as_ref().is_err_and(|error| error.to_string().contains(words)),
            "{from}: {ran:?}"
        );
    }
    play.end().await
}
