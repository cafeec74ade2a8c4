//! Two servers and a witness: what replicates, each single failure, lagging standbys, and the old primary's return.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

use plimsoll_driver::send;

use super::commit::waiting_commit;
use crate::support::operator::{self, start};
use crate::support::postgres::{connect, expect};
use crate::support::postgres_source::{Cluster, config, on_postgres};
use crate::support::{Context, Result, Signal, ensure};

on_postgres! {
    #[long] nothing_is_lost,
    #[long] nothing_is_lost_on_18,
    status_shows_what_a_promotion_has_left,
}

const COUNT: &str = "SELECT count(*) FROM orders";

async fn nothing_is_lost() -> Result<()> {
    fail_over_and_back(&[]).await
}

async fn nothing_is_lost_on_18() -> Result<()> {
    fail_over_and_back(&["--postgres-version", "18"]).await
}

async fn fail_over_and_back(version: &[&str]) -> Result<()> {
    let options = ["--promote", "auto", "--postgres-option", "max_prepared_transactions=2"];
    let cluster = Cluster::start_with_witness(&[&options, version].concat()).await?;
    operator::edit(
        &cluster,
        "coordinator-1",
        "members = [",
        "promote_pause = \"1s\"\nmembers = [",
    )?;
    create_objects(&cluster).await?;
    writable_after_each_other_failure(&cluster).await?;
    promote_a_paused_standby(&cluster).await?;
    objects_have_survived(&cluster).await?;
    the_old_primary_rejoins(&cluster).await?;
    promote_a_standby_that_was_down(&cluster).await?;
    for name in ["s1", "s2"] {
        cluster.amcheck(name).await?;
    }
    cluster.end().await
}

async fn status_shows_what_a_promotion_has_left() -> Result<()> {
    let cluster = Cluster::start_with_witness(&["--promote", "auto"]).await?;
    operator::promotable(&cluster, "s2").await?;
    let startup = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'";
    let startup: u32 = cluster.rows("s2", startup).await?.concat().parse()?;
    send(startup, Signal::Stop)?;
    let shown = async {
        let load = "CREATE TABLE orders AS SELECT generate_series(1, 100000) AS id";
        cluster.primary().await?.batch_execute(load).await?;
        cluster.signal("s1", Signal::Kill).await?;
        operator::alarm(&cluster, "PLM748", "MiB more WAL").await
    };
    let shown = shown.await;
    send(startup, Signal::Continue)?;
    shown?;
    cluster.protected("s1").await?;
    expect(&cluster.primary().await?, COUNT, &["100000"]).await?;
    operator::status(&cluster, "PLM748 is over", |now| !now.to_string().contains("PLM748")).await?;
    cluster.restart("s1").await?;
    cluster.end().await
}

async fn insert(cluster: &Cluster, transactions: u32) -> Result<()> {
    let client = cluster.primary().await?;
    for _ in 0..transactions {
        client.batch_execute("INSERT INTO orders (note) VALUES ('acknowledged')").await?;
    }
    Ok(())
}

async fn create_objects(cluster: &Cluster) -> Result<()> {
    let client = cluster.primary().await?;
    for statement in [
        "CREATE TABLE orders (id serial PRIMARY KEY)",
        "ALTER TABLE orders ADD note text",
        "CREATE INDEX CONCURRENTLY ON orders (note)",
        "CREATE ROLE clerk LOGIN PASSWORD 'secret'",
        "CREATE DATABASE other OWNER clerk",
        "CREATE SEQUENCE tickets",
        "SELECT nextval('tickets') FROM generate_series(1, 100)",
        "CREATE TABLE prepared (id int)",
        "BEGIN; INSERT INTO prepared VALUES (7); PREPARE TRANSACTION 'open'",
        "ALTER SYSTEM SET work_mem = '7MB'",
    ] {
        client.batch_execute(statement).await.with_context(|| statement)?;
    }
    clerk(cluster, "s1")
        .await?
        .batch_execute("CREATE TABLE notes AS SELECT 'kept' AS note")
        .await?;
    cluster.install_amcheck().await?;
    cluster.caught_up("s2").await?;
    expect(&clerk(cluster, "s2").await?, "TABLE notes", &["kept"]).await
}

async fn clerk(cluster: &Cluster, name: &str) -> Result<tokio_postgres::Client> {
    connect(config(&cluster.server(name)?)?.user("clerk").password("secret").dbname("other")).await
}

async fn writable_after_each_other_failure(cluster: &Cluster) -> Result<()> {
    for names in
        [&["witness-1"][..], &["s2"], &["s2-agent"], &["s2", "s2-agent"], &["coordinator-1"]]
    {
        for name in names {
            cluster.signal(name, Signal::Kill).await?;
        }
        insert(cluster, 2).await.with_context(|| format!("without {names:?}"))?;
        start(cluster, names).await?;
        cluster.caught_up("s2").await?;
    }
    expect(&cluster.connect("s2").await?, COUNT, &["10"]).await
}

async fn promote_a_paused_standby(cluster: &Cluster) -> Result<()> {
    operator::promotable(cluster, "s2").await?;
    cluster.rows("s2", "SELECT pg_wal_replay_pause()").await?;
    cluster.shows("s2", "SELECT pg_get_wal_replay_pause_state()", &["paused"]).await?;
    insert(cluster, 90).await?;
    expect(&cluster.connect("s2").await?, COUNT, &["10"]).await?;
    // Only the old primary gets this row, so it needs a rewind.
    cluster.signal("s1-agent", Signal::Kill).await?;
    let commit =
        waiting_commit(cluster, "INSERT INTO orders VALUES (-1, 'unacknowledged')").await?;
    cluster.signal("s1", Signal::Kill).await?;
    ensure!(commit.await?.is_err(), "a COMMIT succeeded without the quorum");
    cluster.protected("s1").await?;
    expect(&cluster.primary().await?, COUNT, &["100"]).await?;
    insert(cluster, 10).await
}

async fn objects_have_survived(cluster: &Cluster) -> Result<()> {
    let client = cluster.primary().await?;
    expect(&client, "SELECT nextval('tickets') > 100", &["t"]).await?;
    expect(&client, "TABLE prepared", &[]).await?;
    client.batch_execute("COMMIT PREPARED 'open'").await?;
    expect(&client, "TABLE prepared", &["7"]).await?;
    clerk(cluster, "s2").await?.batch_execute("INSERT INTO notes VALUES ('added')").await?;
    Ok(())
}

/// Gives each server a read-only key and a log of its own, in its data directory.
fn add_own_files(cluster: &Cluster) -> Result<()> {
    for name in ["s1", "s2"] {
        let data = cluster.data(name)?;
        fs::create_dir(data.join("log"))?;
        for file in ["server.key", "log/today.log"] {
            fs::write(data.join(file), name)?;
        }
        for file in ["server.key", "log", "log/today.log"] {
            chown(data.join(file), Some(data.metadata()?.uid()), None)?;
        }
        fs::set_permissions(data.join("server.key"), fs::Permissions::from_mode(0o400))?;
    }
    Ok(())
}

async fn the_old_primary_rejoins(cluster: &Cluster) -> Result<()> {
    add_own_files(cluster)?;
    cluster.restart("s1").await?;
    let write = "SET synchronous_commit = local; INSERT INTO orders VALUES (-2)";
    let refused = cluster.rows("s1", write).await.err().context("the old primary took a write")?;
    ensure!(format!("{refused:#}").contains("read-only transaction"), "{refused:#}");
    cluster.restart("s1-agent").await?;
    cluster.caught_up("s1").await?;
    let output = fs::read_to_string(cluster.dir().join("s1-agent/postgres-copy.log"))?;
    ensure!(output.contains("pg_rewind: Done!"), "{output}");
    let saved_log = cluster.dir().join("s1-agent/server-log/today.log");
    for file in [cluster.data("s1")?.join("server.key"), saved_log] {
        ensure!(fs::read_to_string(&file)? == "s1", "{file:?} is the new primary's");
    }
    let client = cluster.connect("s1").await?;
    expect(&client, "SELECT count(*), min(id) FROM orders", &["110|1"]).await?;
    let own = "SELECT current_setting('port'), current_setting('work_mem'), pg_is_in_recovery()";
    expect(&client, own, &[&format!("{}|7MB|t", cluster.server("s1")?.port)]).await?;
    cluster.shows("s1", "SELECT slot_name FROM pg_replication_slots", &[]).await
}

async fn promote_a_standby_that_was_down(cluster: &Cluster) -> Result<()> {
    operator::promotable(cluster, "s1").await?;
    cluster.signal("s1", Signal::Kill).await?;
    insert(cluster, 90).await?;
    cluster.signal("s2", Signal::Kill).await?;
    cluster.restart("s1").await?;
    cluster.protected("s2").await?;
    expect(&cluster.primary().await?, COUNT, &["200"]).await?;
    insert(cluster, 1).await?;
    cluster.restart("s2").await?;
    cluster.caught_up("s2").await?;
    expect(&cluster.connect("s2").await?, COUNT, &["201"]).await
}
