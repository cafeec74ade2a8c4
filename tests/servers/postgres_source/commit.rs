//! What a COMMIT waits for, and what defeats that.

use std::process::Stdio;

use tokio::task::JoinHandle;
use wal::postgres::parse_lsn;

use super::wal_log;
use crate::support::operator::{self, SOON, subcommand};
use crate::support::postgres::{connect, expect, rows};
use crate::support::postgres_source::{Cluster, config, on_postgres};
use crate::support::{Context, Result, Signal, ensure, process, wait};

on_postgres!(a_commit_depends_on_the_quorum_alone);

async fn a_commit_depends_on_the_quorum_alone() -> Result<()> {
    let cluster = Cluster::start_with_witness(&[
        "--postgres-option",
        "hot_standby_feedback=on",
        "--postgres-option",
        "wal_level=logical",
    ])
    .await?;
    cluster.primary().await?.batch_execute("CREATE TABLE orders (id int)").await?;
    feedback_reaches_the_primary(&cluster).await?;
    a_lowered_synchronous_commit_is_reported(&cluster).await?;
    another_client_with_our_name_is_reported(&cluster).await?;
    a_reset_standby_name_is_set_again(&cluster).await?;
    a_subscription_is_made_to_wait(&cluster).await?;
    // Without the witness, the standby's agent then gets WAL that is not committed.
    subcommand(&cluster, &["quorum", "set", "--tolerate", "2"]).await?;
    it_waits_and_is_invisible(&cluster).await?;
    a_fast_shutdown_ends_without_a_quorum(&cluster).await?;
    cluster.end().await
}

/// Runs a statement at the source, and returns when its COMMIT waits for the synchronous standby.
pub async fn waiting_commit(cluster: &Cluster, statement: &str) -> Result<JoinHandle<Result<()>>> {
    let source = cluster.source()?.name;
    let (client, statement) = (cluster.connect(&source).await?, statement.to_owned());
    let pid = rows(&client, "SELECT pg_backend_pid()").await?.concat();
    let commit = tokio::spawn(async move { Ok(client.batch_execute(&statement).await?) });
    let waits = format!("SELECT wait_event FROM pg_stat_activity WHERE pid = {pid}");
    cluster.shows(&source, &waits, &["SyncRep"]).await?;
    Ok(commit)
}

async fn feedback_reaches_the_primary(cluster: &Cluster) -> Result<()> {
    cluster.caught_up("s2").await?;
    let (primary, reader) = (cluster.connect("s1").await?, cluster.connect("s2").await?);
    reader.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
    let xmin = rows(&reader, "SELECT pg_snapshot_xmin(pg_current_snapshot())").await?.concat();
    primary.batch_execute("INSERT INTO orders VALUES (1)").await?;
    let held = "SELECT xmin FROM pg_replication_slots WHERE slot_name = 'plimsoll'";
    // A standby sends feedback once per interval.
    let often = "ALTER SYSTEM SET wal_receiver_status_interval = 1";
    cluster.rows("s2", often).await?;
    cluster.rows("s2", "SELECT pg_reload_conf()").await?;
    cluster.shows("s1", held, &[&xmin]).await?;
    reader.batch_execute("COMMIT").await?;
    let released = format!("SELECT xmin::text::bigint > {xmin} FROM ({held}) slot");
    cluster.shows("s1", &released, &["t"]).await
}

async fn a_lowered_synchronous_commit_is_reported(cluster: &Cluster) -> Result<()> {
    let client = cluster.primary().await?;
    for (scope, words) in [
        ("ROLE postgres", "role postgres"),
        ("ROLE ALL", "all roles"),
        ("DATABASE template1", "database template1"),
        ("SYSTEM", "synchronous_commit is off or local"),
    ] {
        client.batch_execute(&format!("ALTER {scope} SET synchronous_commit = local")).await?;
        client.batch_execute("SELECT pg_reload_conf()").await?;
        unprotected(cluster, words).await?;
        client.batch_execute(&format!("ALTER {scope} RESET synchronous_commit")).await?;
        client.batch_execute("SELECT pg_reload_conf()").await?;
        cluster.protected("").await?;
    }
    Ok(())
}

async fn a_reset_standby_name_is_set_again(cluster: &Cluster) -> Result<()> {
    cluster.rows("s1", "ALTER SYSTEM RESET synchronous_standby_names").await?;
    cluster.rows("s1", "SELECT pg_reload_conf()").await?;
    let written = "SELECT setting FROM pg_file_settings WHERE name='synchronous_standby_names'";
    cluster.shows("s1", written, &["plimsoll"]).await?;
    cluster.protected("").await.map(drop)
}

/// The database `postgres` of the same server is the publisher.
async fn a_subscription_is_made_to_wait(cluster: &Cluster) -> Result<()> {
    let (source, name) = (cluster.source()?, r#""from ""old""; shop""#);
    let publisher = connect(config(&source)?.dbname("postgres")).await?;
    publisher
        .batch_execute("CREATE TABLE moved (id int); CREATE PUBLICATION everything FOR ALL TABLES")
        .await?;
    publisher.batch_execute("SELECT pg_create_logical_replication_slot('old', 'pgoutput')").await?;
    let subscribe = format!(
        "CREATE TABLE moved (id int); CREATE SUBSCRIPTION {name} CONNECTION '{}?dbname=postgres' PUBLICATION everything \
         WITH (create_slot=false, slot_name=old, copy_data=false)",
        source.postgres_url()
    );
    cluster.rows("s1", &subscribe).await?;
    cluster.shows("s2", "SELECT subsynccommit FROM pg_subscription", &["on"]).await?;
    operator::stop(cluster, &["witness-1", "s2-agent"], Signal::Kill).await?;
    publisher.batch_execute("SET synchronous_commit=local; INSERT INTO moved VALUES (1)").await?;
    let worker = "SELECT wait_event FROM pg_stat_activity JOIN pg_stat_subscription USING (pid)";
    cluster.shows("s1", worker, &["SyncRep"]).await?;
    operator::start(cluster, &["witness-1", "s2-agent"]).await?;
    cluster.shows("s2", "TABLE moved", &["1"]).await?;

    cluster
        .rows("s1", &format!("ALTER SUBSCRIPTION {name} SET (synchronous_commit=local)"))
        .await?;
    unprotected(cluster, "subscription from").await?;
    cluster.rows("s1", &format!("DROP SUBSCRIPTION {name}")).await?;
    cluster.protected("").await.map(drop)
}

async fn unprotected(cluster: &Cluster, words: &str) -> Result<()> {
    let reported = |now: &serde_json::Value| {
        let text = now.to_string();
        now["protection"] == "unprotected" && text.contains("PLM575") && text.contains(words)
    };
    operator::status(cluster, words, reported).await.map(drop)
}

async fn another_client_with_our_name_is_reported(cluster: &Cluster) -> Result<()> {
    let directory = tempfile::tempdir_in(cluster.home())?;
    let url = format!("{}?application_name=plimsoll", cluster.source()?.postgres_url());
    let mut command = tokio::process::Command::new(cluster.program("pg_receivewal"));
    command.args(["--synchronous", "--dbname", &url, "--directory"]).arg(directory.path());
    let mut receiver = command.stdin(Stdio::null()).kill_on_drop(true).spawn()?;
    unprotected(cluster, "another replication client").await?;
    receiver.kill().await?;
    cluster.protected("").await.map(drop)
}

async fn it_waits_and_is_invisible(cluster: &Cluster) -> Result<()> {
    let (query, log) = ("SELECT id FROM orders ORDER BY id", cluster.server("s2")?.agent.log);
    cluster.caught_up("s2").await?;
    cluster.signal("witness-1", Signal::Kill).await?;
    let commit = waiting_commit(cluster, "INSERT INTO orders VALUES (2)").await?;
    let flushed = cluster.rows("s1", "SELECT pg_current_wal_flush_lsn()").await?.concat();
    let end = parse_lsn(&flushed).context("no WAL location")?;
    wait::until("the standby's agent has the commit record", SOON, async || {
        ensure!(wal_log::last_piece(&log)?.end() >= end, "its log ends earlier");
        Ok(())
    })
    .await?;
    operator::status(cluster, "the wait is reported", |now| now["waiting_for"][0] == "witness-1")
        .await?;
    for name in ["s1", "s2"] {
        expect(&cluster.connect(name).await?, query, &["1"]).await.with_context(|| name)?;
    }
    let received = format!("SELECT pg_last_wal_receive_lsn() < '{flushed}'");
    expect(&cluster.connect("s2").await?, &received, &["t"]).await?;
    ensure!(!commit.is_finished(), "the COMMIT has returned without the quorum");
    cluster.restart("witness-1").await?;
    commit.await??;
    cluster.caught_up("s2").await?;
    expect(&cluster.connect("s2").await?, query, &["1", "2"]).await
}

async fn a_fast_shutdown_ends_without_a_quorum(cluster: &Cluster) -> Result<()> {
    cluster.signal("witness-1", Signal::Kill).await?;
    let commit = waiting_commit(cluster, "INSERT INTO orders VALUES (3)").await?;
    let postmaster = cluster.pid_of("s1")?;
    cluster.signal("s1", Signal::Terminate).await?;
    ensure!(commit.await?.is_err(), "the shutdown let a COMMIT succeed");
    // Sooner than wal_sender_timeout would end it.
    process::exits("the primary has shut down", SOON / 2, postmaster).await?;
    operator::start(cluster, &["witness-1", "s1"]).await?;
    cluster.primary().await?.batch_execute("INSERT INTO orders VALUES (4)").await?;
    cluster.caught_up("s2").await?;
    expect(&cluster.connect("s2").await?, "SELECT count(*) FROM orders", &["4"]).await
}
