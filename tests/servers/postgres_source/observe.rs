//! In observe mode the primary does not depend on Plimsoll.

use crate::support::operator::{self, order};
use crate::support::postgres::expect;
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Context, Result, Signal, ensure};

on_postgres!(the_primary_needs_no_agent_and_may_drop_its_wal);

const COUNT: &str = "SELECT count(*) FROM orders";

async fn the_primary_needs_no_agent_and_may_drop_its_wal() -> Result<()> {
    let cluster = Cluster::start(&["--replicas", "1", "--observe"]).await?;
    cluster.primary().await?.batch_execute("CREATE TABLE orders ()").await?;
    writable_across_a_restart(&cluster).await?;
    // Also after it has been protected.
    protection_needs_synchronous_commit(&cluster).await?;
    order(&cluster, &["protect", "off"]).await?;
    writable_across_a_restart(&cluster).await?;
    expect(&cluster.connect("s2").await?, COUNT, &["2"]).await?;
    the_standbys_agent_reports_retained_wal(&cluster).await?;
    a_rebuild_repairs_a_lost_slot(&cluster).await?;
    cluster.end().await
}

async fn protection_needs_synchronous_commit(cluster: &Cluster) -> Result<()> {
    cluster.set("s1", "synchronous_commit", "off").await?;
    let refused = order(cluster, &["protect", "on"]).await.err().context("it is protected")?;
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
    order(cluster, &["member", "rebuild", "s2", "--yes"]).await?;
    client.batch_execute("INSERT INTO orders DEFAULT VALUES").await?;
    cluster.caught_up("s2").await?;
    expect(&cluster.connect("s2").await?, COUNT, &["7"]).await?;
    operator::status(cluster, "no more PLM573", |now| !alarm(now)).await.map(drop)
}
