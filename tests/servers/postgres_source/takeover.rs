//! What becomes of a native standby's slot when its agent takes it over.

use super::operators::SENDER;
use crate::support::operator;
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Result, Signal, ensure};

on_postgres!(a_slot_is_dropped_where_it_is_unless_it_is_needed_on_18);

const SLOTS: &str = "SELECT slot_name FROM pg_replication_slots WHERE slot_name = 'native'";

async fn a_slot_is_dropped_where_it_is_unless_it_is_needed_on_18() -> Result<()> {
    let cluster = Cluster::start(&["--postgres-version", "18"]).await?;
    // A cascading standby.
    streams_natively(&cluster, "s3").await?;
    cluster.restart("s2-agent").await?;
    cluster.shows("s2", SENDER, &["7432"]).await?;
    cluster.shows("s3", SLOTS, &[]).await?;

    streams_natively(&cluster, "s1").await?;
    cluster.set("s1", "synchronized_standby_slots", "native").await?;
    cluster.restart("s2-agent").await?;
    operator::alarm(&cluster, "PLM571", "waits for this standby's slot native").await?;
    ensure!(cluster.rows("s2", SENDER).await? == [cluster.server("s1")?.port.to_string()]);
    cluster.set("s1", "synchronized_standby_slots", "").await?;
    cluster.shows("s1", SLOTS, &[]).await?;
    cluster.caught_up("s2").await?;
    cluster.end().await
}

/// Stops the agent of s2, and has its server stream from `upstream` with a slot.
async fn streams_natively(cluster: &Cluster, upstream: &str) -> Result<()> {
    cluster.rows(upstream, "SELECT pg_create_physical_replication_slot('native', true)").await?;
    for name in ["s2", "s3"] {
        cluster.caught_up(name).await?;
    }
    operator::stop(cluster, &["s2-agent"], Signal::Kill).await?;
    let server = cluster.server(upstream)?;
    cluster.set("s2", "primary_slot_name", "native").await?;
    cluster.set("s2", "primary_conninfo", &server.postgres_url()).await?;
    cluster.shows("s2", SENDER, &[&server.port.to_string()]).await
}
