//! In observe mode the primary does not depend on Plimsoll.

use crate::support::operator::{self, SOON, subcommand};
use crate::support::postgres::expect;
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Context, Result, Signal, ensure, wait};

on_postgres!(
    the_primary_needs_no_agent_and_may_drop_its_wal,
    a_primary_that_was_set_back_needs_a_rebuild,
    a_smart_shutdown_right_after_a_start_ends
);

const COUNT: &str = "SELECT count(*) FROM orders";

async fn the_primary_needs_no_agent_and_may_drop_its_wal() -> Result<()> {
    let cluster = Cluster::start(&["--replicas", "1", "--observe"]).await?;
    cluster.primary().await?.batch_execute("CREATE TABLE orders ()").await?;
    writable_across_a_restart(&cluster).await?;
    // Also after it has been protected.
    protection_needs_synchronous_commit(&cluster).await?;
    subcommand(&cluster, &["protect", "off"]).await?;
    writable_across_a_restart(&cluster).await?;
    expect(&cluster.connect("s2").await?, COUNT, &["2"]).await?;
    the_standbys_agent_reports_retained_wal(&cluster).await?;
    a_rebuild_repairs_a_lost_slot(&cluster).await?;
    cluster.end().await
}

async fn protection_needs_synchronous_commit(cluster: &Cluster) -> Result<()> {
    cluster.set("s1", "synchronous_commit", "off").await?;
    let refused = subcommand(cluster, &["protect", "on"]).await.err().context("it is protected")?;
    let said = refused.to_string();
    ensure!(said.contains("PLM575") && said.contains("synchronous_commit is off"), "{said}");
    cluster.set("s1", "synchronous_commit", "on").await?;
    cluster.protected("").await.map(drop)
}

async fn the_standbys_agent_reports_retained_wal(cluster: &Cluster) -> Result<()> {
    cluster.set("s1", "max_slot_wal_keep_size", "16MB").await?;
    operator::stop(cluster, &["s1-agent"], Signal::Kill).await?;
    cluster.rows("s1", "SELECT pg_logical_emit_message(true, '', repeat('x', 10000000))").await?;
    operator::alarm(cluster, "PLM574", "at the source, whose agent is away").await?;
    cluster.restart("s1-agent").await?;
    cluster.caught_up("s2").await?;
    operator::status(cluster, "no more PLM574", |now| !now.to_string().contains("PLM574")).await?;
    Ok(())
}

async fn writable_across_a_restart(cluster: &Cluster) -> Result<()> {
    cluster.signal("s1-agent", Signal::Kill).await?;
    cluster.restart("s1").await?;
    cluster.rows("s1", "INSERT INTO orders DEFAULT VALUES").await?;
    cluster.restart("s1-agent").await?;
    cluster.caught_up("s2").await
}

async fn a_rebuild_repairs_a_lost_slot(cluster: &Cluster) -> Result<()> {
    cluster.signal("s1-agent", Signal::Kill).await?;
    let client = cluster.connect("s1").await?;
    cluster.set("s1", "max_slot_wal_keep_size", "1MB").await?;
    for _ in 0..3 {
        client.batch_execute("INSERT INTO orders DEFAULT VALUES").await?;
        client.batch_execute("SELECT pg_switch_wal(); CHECKPOINT").await?;
    }
    let slot = "SELECT wal_status FROM pg_replication_slots WHERE slot_name = 'plimsoll'";
    expect(&client, slot, &["lost"]).await?;
    cluster.set("s1", "max_slot_wal_keep_size", "-1").await?;
    cluster.restart("s1-agent").await?;
    client.batch_execute("INSERT INTO orders DEFAULT VALUES").await?;
    let alarm = |now: &serde_json::Value| now["members"][1].to_string().contains("PLM573");
    operator::status(cluster, "PLM573 at s2", alarm).await?;
    expect(&cluster.connect("s2").await?, COUNT, &["2"]).await?;
    subcommand(cluster, &["member", "rebuild", "s2", "--yes"]).await?;
    client.batch_execute("INSERT INTO orders DEFAULT VALUES").await?;
    cluster.caught_up("s2").await?;
    expect(&cluster.connect("s2").await?, COUNT, &["7"]).await?;
    operator::status(cluster, "no more PLM573", |now| !alarm(now)).await.map(drop)
}

/// Its WAL ends before the fork, as that of a server that can follow does. But it is other WAL.
async fn a_primary_that_was_set_back_needs_a_rebuild() -> Result<()> {
    let cluster = Cluster::start_with_witness(&["--observe"]).await?;
    let (data, snapshot) = (cluster.data("s1")?, cluster.home().join("snapshot"));
    // These are smart shutdowns, which the agents' sessions must not hold up.
    operator::stop(&cluster, &["s2"], Signal::Terminate).await?;
    cluster.restart("s2").await?;
    operator::stop(&cluster, &["s1"], Signal::Terminate).await?;
    let copied = tokio::process::Command::new("cp").arg("-a").args([&data, &snapshot]).status();
    ensure!(copied.await?.success(), "cannot copy {data:?}");
    cluster.restart("s1").await?;
    cluster.rows("s1", "CREATE TABLE orders AS SELECT generate_series(1, 20000)").await?;
    cluster.caught_up("s2").await?;
    operator::stop(&cluster, &["s1"], Signal::Terminate).await?;
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(snapshot, data)?;
    cluster.restart("s1").await?;
    operator::alarm(&cluster, "PLM572", "has lost acknowledged WAL").await?;

    operator::stop(&cluster, &["s1"], Signal::Terminate).await?;
    let switchover = async || subcommand(&cluster, &["switchover", "--to", "s2"]).await;
    wait::until("s2 is promoted", SOON, switchover).await?;
    cluster.restart("s1").await?;
    operator::alarm(&cluster, "PLM572", "under the same timeline number").await?;
    subcommand(&cluster, &["member", "rebuild", "s1", "--yes"]).await?;
    cluster.shows("s1", COUNT, &["20000"]).await?;
    cluster.end().await
}

async fn a_smart_shutdown_right_after_a_start_ends() -> Result<()> {
    let cluster = Cluster::start_with_witness(&["--observe"]).await?;
    cluster.rows("s1", "CREATE TABLE orders ()").await?;
    cluster.caught_up("s2").await?;
    for _ in 0..8 {
        operator::stop(&cluster, &["s1"], Signal::Terminate).await?;
        cluster.restart("s1").await?;
        // Returns as soon as the agent reads the WAL again.
        let wait = "DO $$ BEGIN WHILE NOT EXISTS(SELECT FROM pg_stat_replication) LOOP \
                    PERFORM pg_stat_clear_snapshot(), pg_sleep(0.005); END LOOP; END $$";
        let sql = format!("SET statement_timeout='60s'; {wait}; INSERT INTO orders DEFAULT VALUES");
        cluster.connect("s1").await?.batch_execute(&sql).await?;
    }
    cluster.shows("s2", COUNT, &["8"]).await?;
    cluster.end().await
}
