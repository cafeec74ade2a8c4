//! In observe mode the primary does not depend on Plimsoll.

use crate::support::operator::{self, order};
use crate::support::postgres::expect;
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Result, Signal};

on_postgres!(the_primary_needs_no_agent_and_may_drop_its_wal);

const COUNT: &str = "SELECT count(*) FROM orders";

async fn the_primary_needs_no_agent_and_may_drop_its_wal() -> Result<()> {
    let cluster = Cluster::start(&["--replicas", "1", "--observe"]).await?;
    cluster.primary().await?.batch_execute("CREATE TABLE orders ()").await?;
    writable_across_a_restart(&cluster).await?;
    // Also after it has been protected.
    order(&cluster, &["protect", "on"]).await?;
    order(&cluster, &["protect", "off"]).await?;
    writable_across_a_restart(&cluster).await?;
    expect(&cluster.connect("s2").await?, COUNT, &["2"]).await?;
    a_rebuild_repairs_a_lost_slot(&cluster).await?;
    cluster.end().await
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
    client.batch_execute("ALTER SYSTEM SET max_slot_wal_keep_size = '1MB'").await?;
    client.batch_execute("SELECT pg_reload_conf()").await?;
    for _ in 0..3 {
        client.batch_execute("INSERT INTO orders DEFAULT VALUES").await?;
        client.batch_execute("SELECT pg_switch_wal(); CHECKPOINT").await?;
    }
    let slot = "SELECT wal_status FROM pg_replication_slots WHERE slot_name = 'plimsoll'";
    expect(&client, slot, &["lost"]).await?;
    client.batch_execute("ALTER SYSTEM RESET max_slot_wal_keep_size").await?;
    client.batch_execute("SELECT pg_reload_conf()").await?;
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
