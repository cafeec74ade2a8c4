//! Settings of the server, a database, a role or a session that Plimsoll must neither break nor depend on.

use crate::servers::commits::placeholder;
use crate::support::operator::{self, subcommand};
use crate::support::postgres::expect;
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Result, Signal, ensure};

on_postgres!(unusual_settings_keep_working);

async fn unusual_settings_keep_working() -> Result<()> {
    // The WAL writer must not flush an asynchronous commit by chance.
    let options = ["--observe", "--promote", "auto", "--postgres-option", "wal_writer_delay=10s"];
    let cluster = Cluster::start_with_witness(&options).await?;
    cluster.rows("s1", "CREATE TABLE orders (id serial)").await?;
    tokens_cover_asynchronous_commits(&cluster).await?;
    a_wildcard_does_not_match_the_agent(&cluster).await?;
    tokens_cover_asynchronous_commits(&cluster).await?;
    failover_and_rewind_ignore_defaults(&cluster).await?;
    cluster.end().await
}

async fn tokens_cover_asynchronous_commits(cluster: &Cluster) -> Result<()> {
    let (writer, reader) = (cluster.connect("s1").await?, cluster.connect("s2").await?);
    let (agent, coordinator) = (cluster.server("s2")?.agent.http, cluster.coordinator()?);
    for (round, level) in ["off", "local"].repeat(7).into_iter().enumerate() {
        writer.batch_execute(&format!("SET synchronous_commit = {level}")).await?;
        let row =
            writer.query_one("INSERT INTO orders DEFAULT VALUES RETURNING id::text", &[]).await?;
        if round < 10 {
            cluster.caught_up("s2").await?;
        } else {
            placeholder::is_served(&agent, &coordinator, placeholder::HEADER).await?;
        }
        expect(&reader, "SELECT max(id) FROM orders", &[row.get(0)]).await?;
    }
    Ok(())
}

/// Leaves the cluster protected.
async fn a_wildcard_does_not_match_the_agent(cluster: &Cluster) -> Result<()> {
    cluster.set("s1", "synchronous_standby_names", "ANY 1 (*)").await?;
    cluster.shows("s1", "SELECT sync_state FROM pg_stat_replication", &["async"]).await?;
    // The checkpointer puts the setting into effect.
    cluster.rows("s1", "CHECKPOINT").await?;
    let writer = cluster.connect("s1").await?;
    let commit =
        tokio::spawn(async move { writer.batch_execute("INSERT INTO orders VALUES (-1)").await });
    cluster.shows("s2", "SELECT min(id) FROM orders", &["-1"]).await?;

    let end = cluster.rows("s1", "SELECT pg_current_wal_lsn()").await?.concat();
    cluster.rows("s1", "CHECKPOINT").await?;
    let advanced =
        format!("SELECT count(*) FROM pg_replication_slots WHERE restart_lsn >= '{end}'");
    cluster.shows("s1", &advanced, &["2"]).await?;
    ensure!(!commit.is_finished(), "the COMMIT returned without a synchronous standby");

    subcommand(cluster, &["protect", "on"]).await?;
    commit.await??;
    cluster.protected("").await.map(drop)
}

async fn failover_and_rewind_ignore_defaults(cluster: &Cluster) -> Result<()> {
    let client = cluster.connect("s1").await?;
    client.batch_execute("CREATE ROLE unprivileged").await?;
    for setting in [
        "default_transaction_isolation = serializable",
        "default_transaction_read_only = on",
        "role = unprivileged",
        "statement_timeout = 1",
        "idle_session_timeout = 1",
        "exit_on_error = on",
        "quote_all_identifiers = on",
    ] {
        client.batch_execute(&format!("ALTER DATABASE postgres SET {setting}")).await?;
    }
    cluster.caught_up("s2").await?;
    operator::promotable(cluster, "s2").await?;

    // WAL that only s1 has, so that it needs pg_rewind.
    cluster.signal("s1-agent", Signal::Kill).await?;
    client.batch_execute("SET synchronous_commit = local; INSERT INTO orders VALUES (-2)").await?;
    cluster.signal("s1", Signal::Kill).await?;
    cluster.protected("s1").await?;
    cluster.rows("s2", "INSERT INTO orders VALUES (-3)").await?;
    operator::start(cluster, &["s1", "s1-agent"]).await?;
    cluster.shows("s1", "SELECT id FROM orders WHERE id < 0 ORDER BY id", &["-3", "-1"]).await
}
