//! `cluster.encryption` in a running cluster. `setup/encrypted.rs` has the default of `init`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mysql_async::prelude::Queryable;

use crate::support::operator::{self, SOON};
use crate::support::{
    Flavor, Playground, Result, Signal, compare, ensure, on_one_flavor, sql, wait,
};

on_one_flavor!(mariadb, Mariadb, it_is_turned_on_under_load_and_a_failover_follows);

async fn it_is_turned_on_under_load_and_a_failover_follows(flavor: Flavor) -> Result<()> {
    let play =
        Playground::start_with_witness(flavor, &["--promote", "auto", "--encrypt=false"]).await?;
    let source = play.source()?;
    sql::run(&source, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    let before = operator::status(&play, "all have registered", operator::all_registered).await?;
    let (mut client, done) = (sql::connect(&source).await?, Arc::new(AtomicBool::new(false)));
    let stop = done.clone();
    let writer = tokio::spawn(async move {
        let mut rows = 0_u64;
        while !stop.load(Ordering::Relaxed) {
            client.query_drop(format!("INSERT INTO d.t VALUES ({rows})")).await?;
            rows += 1;
        }
        anyhow::Ok(rows)
    });
    let registrations = || play.words("coordinator-1").matches("agent registered").count();
    for process in ["s1-agent", "s2-agent", "witness-1", "coordinator-1"] {
        let known = registrations();
        operator::edit(&play, process, "encryption = \"off\"", "")?;
        play.signal(process, Signal::Hangup).await?;
        wait::until(&format!("{process} has reloaded and reconnected"), SOON, async || {
            ensure!(play.words(process).contains("secrets and certificates renewed"), "not yet");
            ensure!(process == "coordinator-1" || registrations() > known, "not yet");
            Ok(())
        })
        .await?;
        compare::caught_up(&play).await?;
    }
    done.store(true, Ordering::Relaxed);
    let rows = writer.await??;
    let config = operator::config(&play, "s2-agent");
    let over_https =
        operator::plimsoll(&["status", "--json", "--config", &config.to_string_lossy()]).await?;
    let after: serde_json::Value = serde_json::from_str(&over_https)?;
    ensure!(rows > 0 && after["epoch"] == before["epoch"], "{rows} rows: {after}");

    operator::promotable(&play, "s2").await?;
    play.signal("s1", Signal::Kill).await?;
    operator::protected(&play, "s1").await?;
    ensure!(sql::number(&play.server("s2")?, "SELECT COUNT(*) FROM d.t").await? == rows);
    play.end().await
}
