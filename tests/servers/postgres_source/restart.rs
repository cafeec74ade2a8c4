//! Status shows what differs and what is pending, and `plimsoll restart` applies it in an order that works.

use std::fs;

use serde_json::Value;

use super::maintenance::stuck_consumer;
use crate::servers::failover::frozen_replica::role_check_gives;
use crate::support::operator::{self, SOON, subcommand};
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Context, Result, Signal, ensure, http, wait};

on_postgres! {
    #[long] limits_are_raised_and_lowered,
    no_consumer_archiver_or_delay_holds_up_a_restart,
    #[long] a_lagging_or_delayed_standby_is_not_offered,
}

const STARTED: &str = "SELECT pg_postmaster_start_time()";

async fn limits_are_raised_and_lowered() -> Result<()> {
    let cluster = Cluster::start_with_witness(&["--promote", "auto"]).await?;
    cluster.rows("s1", "CREATE UNLOGGED TABLE cache AS SELECT 7").await?;
    cluster.protected("").await?;
    let said = subcommand(&cluster, &["restart", "--pending"]).await?;
    ensure!(said.contains("no restart is pending"), "{said}");
    differences_are_shown_and_nothing_unsafe_is_restarted(&cluster).await?;
    for (connections, expected) in [("150", "s2, s1"), ("60", "s1, s2")] {
        for server in ["s1", "s2"] {
            cluster
                .rows(server, &format!("ALTER SYSTEM SET max_connections = {connections}"))
                .await?;
        }
        let said = subcommand(&cluster, &["restart", "--pending"]).await?;
        ensure!(said.contains(&format!("order: {expected}\n")), "{said}");
        ensure!(!said.contains("still pending"), "{said}");
        for server in ["s1", "s2"] {
            ensure!(cluster.rows(server, "SHOW max_connections").await? == [connections]);
        }
        ensure!(cluster.protected("").await? == "s1", "there was a failover");
        operator::promotable(&cluster, "s2").await?;
    }
    ensure!(cluster.rows("s1", "TABLE cache").await? == ["7"], "the unlogged table was emptied");
    let is_over =
        |now: &Value| now["paused"] == false && !now.to_string().contains("max_connections");
    operator::status(&cluster, "nothing is paused or pending", is_over).await?;

    // No check finds this one.
    cluster.rows("s1", "ALTER SYSTEM SET unix_socket_directories = '/missing'").await?;
    let failed =
        subcommand(&cluster, &["restart", "s1"]).await.err().context("it has restarted")?;
    ensure!(failed.to_string().contains("FATAL:"), "{failed}");
    cluster.protected("s1").await?;
    let file = cluster.data("s1")?.join("postgresql.auto.conf");
    fs::write(&file, fs::read_to_string(&file)?.replace("unix_socket_directories", "#"))?;
    cluster.caught_up("s1").await?;
    cluster.end().await
}

async fn differences_are_shown_and_nothing_unsafe_is_restarted(cluster: &Cluster) -> Result<()> {
    let (hba, before) =
        (cluster.data("s1")?.join("pg_hba.conf"), cluster.rows("s2", STARTED).await?);
    let rules = fs::read_to_string(&hba)?;
    fs::write(&hba, format!("{rules}host all reports 10.1.0.0/16 scram-sha-256\n"))?;
    cluster.set("s1", "work_mem", "9MB").await?;
    cluster.set("s1", "statement_timeout", "1h").await?;
    cluster.set("s1", "archive_cleanup_command", "true PASSWORD=secret").await?;
    cluster.rows("s1", "ALTER SYSTEM SET max_connections = 150").await?;
    wait::until("status shows the differences", SOON, async || {
        let status = subcommand(cluster, &["status"]).await?;
        for words in [
            "s2 in work_mem: '4MB', but '9MB' at the source",
            "s2 in statement_timeout: '0', but '1h' at the source",
            "s2 in archive_cleanup_command",
            "lacks the source's rule 'host all reports 10.1.0.0",
            "pending at s1 for max_connections",
        ] {
            ensure!(status.contains(words) && !status.contains("secret"), "{status}");
        }
        Ok(())
    })
    .await?;
    refused(cluster, "max_connections would be 150 at the primary").await?;
    fs::write(&hba, format!("{rules}nonsense\n"))?;
    refused(cluster, "would not come back: pg_hba.conf").await?;
    fs::write(&hba, "host all all all scram-sha-256\n")?;
    refused(cluster, "no `host replication` rule").await?;
    fs::write(&hba, rules)?;
    for (name, value) in [
        ("wal_level", "minimal"),
        ("max_replication_slots", "0"),
        ("shared_preload_libraries", "missing"),
        ("ssl", "on"),
        ("listen_addresses", ""),
        ("port", "1"),
    ] {
        cluster.rows("s1", &format!("ALTER SYSTEM SET {name} = '{value}'")).await?;
        refused(cluster, name).await?;
        cluster.rows("s1", &format!("ALTER SYSTEM RESET {name}")).await?;
    }
    ensure!(cluster.rows("s2", STARTED).await? == before, "the standby was restarted");
    Ok(())
}

async fn refused(cluster: &Cluster, words: &str) -> Result<()> {
    let error =
        subcommand(cluster, &["restart"]).await.err().context("it has restarted")?.to_string();
    ensure!(error.contains(words), "{error}");
    Ok(())
}

async fn a_lagging_or_delayed_standby_is_not_offered() -> Result<()> {
    let cluster = Cluster::start_with_witness(&[]).await?;
    let agent = cluster.server("s2")?.agent.http;
    let answers = async |query: &str, code: u16| {
        wait::until(&format!("{query} gives {code}"), SOON, async || {
            let answer = http::get(&agent, &format!("/v1/role?is=replica{query}")).await?;
            ensure!(answer.0 == code && answer.1.contains("stale") == (code == 503), "{answer:?}");
            Ok(())
        })
        .await
    };
    answers("&max_lag=2s", 200).await?;
    answers("&max_lag=soon", 400).await?;
    cluster.rows("s2", "SELECT pg_wal_replay_pause()").await?;
    cluster.rows("s1", "CREATE TABLE orders ()").await?;
    answers("&max_lag=2s", 503).await?;
    answers("&max_lag=1h", 200).await?;
    operator::alarm(&cluster, "PLM570", "s2: the standby's replay is paused").await?;
    answers("", 503).await?;
    cluster.rows("s2", "SELECT pg_wal_replay_resume()").await?;
    answers("&max_lag=2s", 200).await?;
    operator::status(&cluster, "no more PLM570", |now| !now.to_string().contains("PLM570")).await?;
    cluster.signal("s2", Signal::Stop).await?;
    role_check_gives(&agent, 503, r#""following","stale":"its server does not answer""#).await?;
    cluster.signal("s2", Signal::Continue).await?;
    answers("", 200).await?;
    cluster.set("s2", "recovery_min_apply_delay", "1h").await?;
    answers("", 503).await?;
    cluster.end().await
}

async fn no_consumer_archiver_or_delay_holds_up_a_restart() -> Result<()> {
    let settings = [
        "wal_level=logical",
        "wal_sender_timeout=0",
        "archive_mode=on",
        "shared_preload_libraries='pg_stat_statements'",
    ];
    let settings = settings.map(|setting| ["--postgres-option", setting]).concat();
    let cluster = Cluster::start_with_witness(&settings).await?;
    cluster.rows("s1", "ALTER SYSTEM SET pg_stat_statements.max = 200").await?;
    cluster.protected("").await?;
    subcommand(&cluster, &["restart", "s1"]).await?;
    cluster.rows("s1", "ALTER SYSTEM RESET pg_stat_statements.max").await?;
    let hold = tempfile::NamedTempFile::new()?;
    let archive = format!("while test -e {}; do sleep 0.1; done", hold.path().display());
    cluster.set("s1", "archive_command", &archive).await?;
    let _consumer = stuck_consumer(&cluster).await?;
    cluster.set("s2", "recovery_min_apply_delay", "1h").await?;
    cluster.rows("s1", "CREATE TABLE orders (); CREATE UNLOGGED TABLE cache AS SELECT 7").await?;
    subcommand(&cluster, &["restart", "--wait", "60"]).await?;
    cluster.shows("s1", "TABLE cache", &["7"]).await?;
    cluster.shows("s1", "SHOW pg_stat_statements.max", &["5000"]).await?;
    drop(hold);
    cluster.end().await
}
