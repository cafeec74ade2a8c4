//! Logical slots survive a change of primary, and no slot that is left behind fills a disk.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Stdio;

use tokio::process::{Child, Command};

use super::subscriber::{Subscriber, is_copied};
use crate::support::operator::{self, SOON, subcommand};
use crate::support::postgres::{VERSION, connect, expect, rows};
use crate::support::postgres_source::{Cluster, config, on_postgres};
use crate::support::{Result, Signal, ensure, wait};

on_postgres!(
    consumers_lose_nothing_and_get_nothing_that_is_removed_on_18,
    old_two_phase_and_dropped_slots_on_18,
    slots_that_stay_behind_are_named_and_dropped,
    an_invalidated_slot_raises_an_alarm
);

const SETTINGS: [&str; 4] =
    ["wal_level=logical", "wal_segment_size=1MB", "min_wal_size=2MB", "max_wal_size=8MB"];
const TABLE: &str = "CREATE TABLE orders (id int PRIMARY KEY)";
const IDS: &str = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM orders";
const SLOTS: &str =
    "SELECT slot_name FROM pg_replication_slots WHERE slot_name !~ '^plimsoll' ORDER BY 1";

/// On 18, unless 16 or 17 is asked for.
async fn start(more: &[&str]) -> Result<Cluster> {
    let version = std::env::var(VERSION).ok().filter(|version| version != "15");
    let settings = SETTINGS.map(|setting| ["--postgres-option", setting]).concat();
    let version = ["--postgres-version", version.as_deref().unwrap_or("18")];
    let cluster = Cluster::start_with_witness(&[&version[..], &settings, more].concat()).await?;
    cluster.rows("s1", TABLE).await?;
    cluster
        .shows("s2", "SELECT restart_lsn <= confirmed_flush_lsn FROM pg_replication_slots", &["t"])
        .await?;
    Ok(cluster)
}

async fn insert(cluster: &Cluster, id: i32) -> Result<()> {
    Ok(cluster.primary().await?.batch_execute(&format!("INSERT INTO orders VALUES ({id})")).await?)
}

fn create_slot(name: &str) -> String {
    format!("SELECT pg_create_logical_replication_slot('{name}', 'test_decoding')")
}

/// It reconnects by itself.
fn pg_recvlogical(cluster: &Cluster, file: &Path) -> Result<Child> {
    let mut command = Command::new(cluster.program("pg_recvlogical"));
    command.args([
        "--slot=feed",
        "--start",
        "--status-interval=1",
        "--fsync-interval=1",
        "--dbname",
    ]);
    command.arg(cluster.ready()?.postgres_url("read-write")).arg("--file").arg(file);
    Ok(command.stderr(Stdio::null()).kill_on_drop(true).spawn()?)
}

/// A consumer may get a change twice.
async fn has_received(file: &Path, ids: &[i32]) -> Result<()> {
    wait::until("pg_recvlogical has the changes", SOON, async || {
        let text = fs::read_to_string(file)?;
        let id = |line: &str| line.split_once("id[integer]:")?.1.parse().ok();
        let found: BTreeSet<i32> = text.lines().filter_map(id).collect();
        ensure!(found.iter().eq(ids), "{found:?}");
        Ok(())
    })
    .await
}

async fn consumers_lose_nothing_and_get_nothing_that_is_removed_on_18() -> Result<()> {
    let cluster = start(&["--promote", "auto"]).await?;
    cluster.rows("s1", "CREATE PUBLICATION changes FOR TABLE orders").await?;
    cluster.rows("s1", &create_slot("feed")).await?;
    let subscriber = Subscriber::start(&cluster, TABLE).await?;
    subscriber.subscribe(&cluster, "shop").await?;
    let file = cluster.home().join("feed.txt");
    insert(&cluster, 1).await?;
    subscriber.shows(IDS, &["1"]).await?;

    // Both consumers are behind at the switchover, and a catalog is rewritten meanwhile.
    subscriber.client.batch_execute("ALTER SUBSCRIPTION shop DISABLE").await?;
    insert(&cluster, 2).await?;
    cluster.rows("s1", "ALTER TABLE orders ALTER id SET STATISTICS 10").await?;
    cluster.rows("s1", "VACUUM FULL pg_attribute").await?;
    let said = operator::switchover(&cluster, "s2").await?;
    ensure!(!said.contains("warning") && !said.contains("restart"), "{said}");
    insert(&cluster, 3).await?;
    subscriber.client.batch_execute("ALTER SUBSCRIPTION shop ENABLE").await?;
    let _receiver = pg_recvlogical(&cluster, &file)?;
    subscriber.shows(IDS, &["1 2 3"]).await?;
    has_received(&file, &[1, 2, 3]).await?;

    // The former primary's slots follow, and so release its WAL.
    let confirmed = cluster.rows("s2", "SELECT pg_current_wal_flush_lsn()").await?.concat();
    insert(&cluster, 4).await?;
    let passed = format!(
        "SELECT count(*) FROM pg_replication_slots WHERE NOT temporary AND confirmed_flush_lsn > '{confirmed}'"
    );
    cluster.shows("s1", &passed, &["2"]).await?;
    ensure!(!cluster.words("s2-agent").contains("PLM581"), "an alarm after a switchover");

    cluster.protected("s1").await?;
    operator::promotable(&cluster, "s1").await?;
    let can_hold_back = cluster.major().await? > 16;
    cluster.signal("s2-agent", Signal::Kill).await?;
    let primary = cluster.connect("s2").await?;
    primary.batch_execute("SET synchronous_commit=local; INSERT INTO orders VALUES (-1)").await?;
    let held_back =
        "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'WaitForStandbyConfirmation'";
    let mut expected = vec![1, 2, 3, 4, 5];
    if !can_hold_back {
        // It cannot hold the row back. The consumers are then past the fork, and must skip nothing.
        expected.insert(0, -1);
        subscriber.shows("SELECT min(id) FROM orders", &["-1"]).await?;
        has_received(&file, &expected[..5]).await?;
    } else {
        cluster.shows("s2", held_back, &["2"]).await?;
    }
    cluster.signal("s2", Signal::Kill).await?;
    cluster.protected("s2").await?;
    insert(&cluster, 5).await?;
    let text = Vec::from_iter(expected.iter().map(i32::to_string)).join(" ");
    subscriber.shows(IDS, &[&text]).await?;
    has_received(&file, &expected).await?;
    if !can_hold_back {
        operator::alarm(&cluster, "PLM581", "shop had read past the failover").await?;
    }

    // pg_rewind removes the slots.
    operator::start(&cluster, &["s2-agent", "s2"]).await?;
    cluster.shows("s2", IDS, &["1 2 3 4 5"]).await?;
    cluster.shows("s2", SLOTS, &["feed", "shop"]).await?;

    // A shutdown does not wait for consumers that wait for the quorum.
    subcommand(&cluster, &["pause"]).await?;
    operator::stop(&cluster, &["witness-1", "s2-agent"], Signal::Kill).await?;
    cluster.rows("s1", "SET synchronous_commit=local; CREATE TABLE later ()").await?;
    operator::stop(&cluster, &["s1"], Signal::Terminate).await?;
    operator::start(&cluster, &["witness-1", "s2-agent", "s1"]).await?;
    cluster.protected("").await?;

    // Consumers do not wait for an agent that may stay away.
    operator::stop(&cluster, &["coordinator-1", "s1-agent"], Signal::Kill).await?;
    operator::release(&cluster, "s1").await?;
    insert(&cluster, 6).await?;
    subscriber.shows("SELECT max(id) FROM orders", &["6"]).await?;
    cluster.end().await
}

async fn old_two_phase_and_dropped_slots_on_18() -> Result<()> {
    let cluster = start(&["--postgres-option", "max_prepared_transactions=2"]).await?;
    the_template_releases_catalog_rows(&cluster).await?;
    a_database_with_a_slot_can_be_dropped(&cluster).await?;

    // This slot is far older than the rebuilt standby.
    cluster.rows("s1", &create_slot("old")).await?;
    for id in 1..=3 {
        insert(&cluster, id).await?;
        cluster.rows("s1", "SELECT pg_switch_wal(); CHECKPOINT").await?;
    }
    subcommand(&cluster, &["member", "rebuild", "s2", "--yes"]).await?;
    is_copied(&cluster, &["s2"], "old").await?;

    let two_phase =
        "SELECT pg_create_logical_replication_slot('prepared', 'test_decoding', false, true)";
    cluster.rows("s1", two_phase).await?;
    cluster.rows("s1", "BEGIN; INSERT INTO orders VALUES (4); PREPARE TRANSACTION 'four'").await?;
    operator::promotable(&cluster, "s2").await?;
    let said = operator::switchover(&cluster, "s2").await?;
    ensure!(said.contains("prepared only by a restart") && !said.contains("warning"), "{said}");
    let primary = cluster.primary().await?;
    for (slot, pattern, count) in [("old", "%INSERT%", "3"), ("prepared", "PREPARE%", "1")] {
        let changes = format!(
            "SELECT count(*) FROM pg_logical_slot_peek_changes('{slot}', NULL, NULL) WHERE data LIKE '{pattern}'"
        );
        expect(&primary, &changes, &[count]).await?;
    }
    rows(&primary, "COMMIT PREPARED 'four'").await?;

    cluster.caught_up("s1").await?;
    let copies = async || {
        let stored = fs::read_to_string(cluster.dir().join("s1-agent/postgres.json"))?;
        ensure!(stored.matches("\"copy\"").count() == 2, "{stored}");
        Ok(())
    };
    wait::until("the former primary's slots count as copies", SOON, copies).await?;
    rows(&primary, "SELECT pg_drop_replication_slot('old')").await?;
    cluster.shows("s1", SLOTS, &["prepared"]).await?;
    cluster.end().await
}

async fn the_template_releases_catalog_rows(cluster: &Cluster) -> Result<()> {
    let held =
        "SELECT catalog_xmin::text::bigint FROM pg_replication_slots WHERE slot_name = 'plimsoll'";
    cluster.shows("s1", &format!("SELECT ({held}) > 0"), &["t"]).await?;
    let xid = cluster.rows("s1", "SELECT txid_current()").await?.concat();
    // The server writes that record only every 15 s by itself.
    let is_past = format!("SELECT ({held}) > {xid} FROM pg_log_standby_snapshot()");
    cluster.shows("s1", &is_past, &["t"]).await
}

async fn a_database_with_a_slot_can_be_dropped(cluster: &Cluster) -> Result<()> {
    let name = r#"it's "other""#;
    cluster.rows("s1", r#"CREATE DATABASE "it's ""other""""#).await?;
    rows(&connect(config(&cluster.source()?)?.dbname(name)).await?, &create_slot("other")).await?;
    let database = "SELECT database FROM pg_replication_slots WHERE slot_name = 'other'";
    cluster.shows("s2", database, &[name]).await?;
    cluster.rows("s1", r#"DROP DATABASE "it's ""other""""#).await?;
    cluster.caught_up("s2").await?;
    expect(&cluster.connect("s2").await?, SLOTS, &[]).await
}

async fn slots_that_stay_behind_are_named_and_dropped() -> Result<()> {
    let settings = SETTINGS.map(|setting| ["--postgres-option", setting]).concat();
    let cluster = Cluster::start_with_witness(&settings).await?;
    cluster.rows("s1", &create_slot("feed")).await?;
    cluster.rows("s1", "SELECT pg_create_physical_replication_slot('backup', true)").await?;
    cluster.rows("s2", "SELECT pg_create_physical_replication_slot('own', true)").await?;
    cluster.protected("").await?;
    operator::promotable(&cluster, "s2").await?;
    let (said, moves) = (operator::switchover(&cluster, "s2").await?, cluster.major().await? >= 16);
    ensure!(said.contains("feed does not move to s2") != moves, "{said}");
    operator::alarm(&cluster, "PLM581", "pg_drop_replication_slot('backup')").await?;
    cluster.rows("s2", "CREATE TABLE bulk AS SELECT generate_series(1, 300000)").await?;
    cluster.shows("s1", SLOTS, if moves { &["feed"] } else { &[] }).await?;
    if moves {
        operator::alarm(&cluster, "PLM581", "nobody reads the logical slot feed").await?;
    }
    ensure!(cluster.rows("s2", SLOTS).await?.contains(&"own".to_owned()));
    cluster.end().await
}

async fn an_invalidated_slot_raises_an_alarm() -> Result<()> {
    let settings = SETTINGS.map(|setting| ["--postgres-option", setting]).concat();
    let limit = ["--postgres-option", "max_slot_wal_keep_size=12MB"];
    let cluster = Cluster::start_with_witness(&[&settings[..], &limit].concat()).await?;
    cluster.rows("s1", &create_slot("feed")).await?;
    let status = "SELECT wal_status FROM pg_replication_slots WHERE slot_name = 'feed'";
    wait::until("the slot is lost", SOON, async || {
        let write = "SELECT pg_logical_emit_message(true, 'test', repeat('x', 2000000))";
        for statement in [write, "CHECKPOINT"] {
            cluster.rows("s1", statement).await?;
        }
        ensure!(cluster.rows("s1", status).await? == ["lost"]);
        Ok(())
    })
    .await?;
    operator::alarm(&cluster, "PLM581", "has invalidated the logical slot feed").await?;
    cluster.end().await
}
