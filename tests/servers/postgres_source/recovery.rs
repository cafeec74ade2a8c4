//! What PostgreSQL or Patroni would recover from needs no failover, no operator and no rebuild.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::support::operator::{self, SOON, subcommand};
use crate::support::playground::send;
use crate::support::postgres::{connect, expect, rows};
use crate::support::postgres_source::{Cluster, START_AFTER_CRASH, config, on_postgres};
use crate::support::{Context, Result, Signal, ensure, http, wait};

on_postgres! {
    crashes_are_recovered_in_place_on_18,
    blocked_replay_prevents_no_promotion,
    #[long] a_rebuild_is_the_last_resort,
    a_standby_takes_over_when_all_but_the_primary_have_restarted,
}

const COUNT: &str = "SELECT count(*) FROM orders";
const INSERT: &str = "INSERT INTO orders DEFAULT VALUES";
/// The agent notices the end of this process before the server does.
const SENDER: &str = "SELECT active_pid FROM pg_replication_slots WHERE slot_name='plimsoll'";
const HISTORY: &str = "SELECT pg_read_binary_file('pg_wal/00000003.history')";

async fn crashes_are_recovered_in_place_on_18() -> Result<()> {
    let options =
        ["--postgres-version", "18", "--promote", "auto", "--postgres-option", "wal_level=logical"];
    let cluster = Cluster::start_with_witness(&[&options[..], &START_AFTER_CRASH].concat()).await?;
    cluster.rows("s1", "CREATE TABLE orders ()").await?;
    cluster
        .rows("s1", "SELECT pg_create_logical_replication_slot('changes', 'test_decoding')")
        .await?;
    hinder_logins(&cluster).await?;
    operator::promotable(&cluster, "s2").await?;
    kill_a_backend(&cluster, "SELECT pg_backend_pid()", "00000002").await?;
    cluster.signal("coordinator-1", Signal::Kill).await?;
    kill_a_backend(&cluster, SENDER, "00000003").await?;
    cluster.restart("coordinator-1").await?;
    let decoded = "SELECT count(*) FROM pg_logical_slot_get_changes('changes', NULL, NULL) WHERE data LIKE '%INSERT%'";
    expect(&cluster.connect("s1").await?, decoded, &["4"]).await?;
    ensure!(cluster.rows("s2", HISTORY).await? == cluster.rows("s1", HISTORY).await?);
    a_crashed_standby_is_started(&cluster).await?;

    // The third crash.
    cluster.protected("").await?;
    operator::promotable(&cluster, "s2").await?;
    send(cluster.rows("s1", SENDER).await?.concat().parse()?, Signal::Kill)?;
    cluster.protected("s1").await?;
    cluster.caught_up("s1").await?;
    cluster.end().await
}

/// In the agents' database.
async fn hinder_logins(cluster: &Cluster) -> Result<()> {
    let mut login = config(&cluster.source()?)?;
    let client = connect(login.dbname("postgres")).await?;
    let statements = "CREATE TABLE logins ();
        CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.logins DEFAULT VALUES; END';
        CREATE EVENT TRIGGER note ON login EXECUTE FUNCTION note();
        ALTER DATABASE postgres SET session_preload_libraries = 'missing'";
    Ok(client.batch_execute(statements).await?)
}

async fn kill_a_backend(cluster: &Cluster, pid: &str, next_timeline: &str) -> Result<()> {
    let victim = cluster.connect("s1").await?;
    victim.batch_execute(INSERT).await?;
    send(rows(&victim, pid).await?.concat().parse()?, Signal::Kill)?;
    cluster
        .shows("s1", "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)", &[next_timeline])
        .await?;
    cluster.rows("s1", INSERT).await?;
    cluster.caught_up("s2").await?;
    let agent = cluster.server("s1")?.agent.http;
    wait::until("s1 is offered for writes", SOON, async || {
        http::json(&agent, "/v1/role").await.map(drop)
    })
    .await
}

async fn a_crashed_standby_is_started(cluster: &Cluster) -> Result<()> {
    cluster.rows("s2", "ALTER SYSTEM SET max_connections = 20").await?;
    // The collector's file has the reason, and the server's own output does not.
    cluster.rows("s2", "ALTER SYSTEM SET logging_collector = on").await?;
    let hba = cluster.data("s2")?.join("pg_hba.conf");
    let rules = fs::read(&hba)?;
    fs::write(&hba, "nonsense\n")?;
    cluster.signal("s2", Signal::Kill).await?;
    operator::alarm(cluster, "PLM576", "does not start: FATAL:  could not load").await?;
    fs::write(&hba, rules)?;
    cluster.rows("s1", INSERT).await?;
    cluster.shows("s2", COUNT, &["5"]).await?;
    ensure!(
        cluster.rows("s2", "SHOW max_connections").await?
            == cluster.rows("s1", "SHOW max_connections").await?
    );
    let next = "SELECT setting FROM pg_file_settings WHERE name='max_connections' ORDER BY seqno DESC LIMIT 1";
    cluster.shows("s2", next, &["20"]).await
}

async fn blocked_replay_prevents_no_promotion() -> Result<()> {
    let cluster =
        Cluster::start_with_witness(&["--postgres-option", "max_standby_streaming_delay=-1"])
            .await?;
    cluster.rows("s1", "CREATE TABLE orders ()").await?;
    cluster.caught_up("s2").await?;
    let report = cluster.connect("s2").await?;
    report.batch_execute("BEGIN; TABLE orders").await?;
    promote_blocked(&cluster, ("s1", "s2"), "relation").await?;
    cluster.set("s1", "recovery_min_apply_delay", "1h").await?;
    promote_blocked(&cluster, ("s2", "s1"), "RecoveryApplyDelay").await?;
    cluster.rows("s1", "SELECT pg_reload_conf()").await?;
    cluster.shows("s1", "SHOW recovery_min_apply_delay", &["1h"]).await?;
    cluster.end().await
}

/// The standby has lost its WAL receiver, and its replay waits for `event`.
async fn promote_blocked(cluster: &Cluster, (from, to): (&str, &str), event: &str) -> Result<()> {
    cluster.rows(from, "TRUNCATE orders").await?;
    cluster
        .shows(to, "SELECT wait_event FROM pg_stat_activity WHERE backend_type='startup'", &[event])
        .await?;
    cluster.restart(&format!("{to}-agent")).await?;
    cluster.rows(from, INSERT).await?;
    operator::alarm(cluster, "PLM570", "cannot reconnect").await?;
    cluster.signal(from, Signal::Kill).await?;
    operator::alarm(cluster, "PLM742", "").await?;
    operator::switchover(cluster, to).await?;
    cluster.protected(from).await?;
    expect(&cluster.connect(to).await?, COUNT, &["1"]).await?;
    cluster.restart(from).await?;
    cluster.caught_up(from).await
}

async fn a_rebuild_is_the_last_resort() -> Result<()> {
    let archive = tempfile::tempdir()?;
    fs::set_permissions(archive.path(), fs::Permissions::from_mode(0o777))?;
    let at = archive.path().display();
    let commands =
        [format!("archive_command='cp %p {at}/%f'"), format!("restore_command='cp {at}/%f %p'")];
    let settings = [
        "wal_segment_size=1MB",
        "archive_mode=on",
        "max_wal_senders=4",
        &commands[0],
        &commands[1],
    ];
    let settings = settings.map(|setting| ["--postgres-option", setting]).concat();
    let cluster =
        Cluster::start(&[&["--replicas", "1", "--observe"], &settings[..]].concat()).await?;
    cluster.rows("s1", "CREATE TABLE orders (id int)").await?;
    cluster.set("s1", "max_slot_wal_keep_size", "4MB").await?;
    a_lost_rewind_slot_is_replaced(&cluster).await?;
    a_gap_is_filled_from_the_archive(&cluster, archive.path()).await?;
    a_rebuild_checks_the_source_first(&cluster).await?;
    a_rebuild_checks_its_own_host_first(&cluster, archive.path()).await?;
    cluster.end().await
}

async fn a_lost_rewind_slot_is_replaced(cluster: &Cluster) -> Result<()> {
    for _ in 0..6 {
        cluster.rows("s1", &format!("{INSERT}; SELECT pg_switch_wal()")).await?;
        cluster.caught_up("s2").await?;
    }
    cluster.rows("s1", "CHECKPOINT").await?;
    ensure!(
        cluster.words("s1").contains("slot \"plimsoll_rewind\""),
        "the slot was not invalidated"
    );
    cluster
        .shows("s1", "SELECT wal_status FROM pg_replication_slots", &["reserved", "reserved"])
        .await
}

async fn a_gap_is_filled_from_the_archive(
    cluster: &Cluster,
    archive: &std::path::Path,
) -> Result<()> {
    cluster.signal("s1-agent", Signal::Kill).await?;
    let first = cluster
        .rows("s1", "SELECT pg_walfile_name(pg_current_wal_lsn() + 2000000)")
        .await?
        .concat();
    cluster.rows("s1", "INSERT INTO orders SELECT generate_series(1, 200000)").await?;
    cluster
        .shows(
            "s1",
            "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'",
            &["0"],
        )
        .await?;
    cluster.rows("s1", "CHECKPOINT").await?;
    let (file, whole) = (archive.join(&first), fs::read(archive.join(&first))?);
    fs::write(&file, &whole[..8192])?;
    cluster.restart("s1-agent").await?;
    operator::alarm(cluster, "PLM573", &format!("{first}: the archived file is incomplete"))
        .await?;
    fs::write(&file, whole)?;
    cluster.caught_up("s2").await?;
    expect(&cluster.connect("s2").await?, COUNT, &["200006"]).await?;
    operator::promotable(cluster, "s2").await
}

async fn a_rebuild_checks_the_source_first(cluster: &Cluster) -> Result<()> {
    let (rebuild, started) =
        (["member", "rebuild", "s2", "--yes"], "SELECT pg_postmaster_start_time()");
    let (before, mut receivers) = (cluster.rows("s2", started).await?, Vec::new());
    for _ in 0..2 {
        let directory = tempfile::tempdir_in(cluster.home())?;
        let mut command = tokio::process::Command::new(cluster.program("pg_receivewal"));
        command
            .args(["--dbname", &cluster.source()?.postgres_url(), "--directory"])
            .arg(directory.path());
        receivers.push((command.kill_on_drop(true).spawn()?, directory));
    }
    let streaming = "SELECT count(*) FROM pg_stat_replication WHERE state='streaming'";
    cluster.shows("s1", streaming, &["3"]).await?;
    let refused = subcommand(cluster, &rebuild).await.err().context("it was rebuilt")?.to_string();
    ensure!(
        refused.contains("two free WAL senders") && cluster.rows("s2", started).await? == before,
        "{refused}"
    );
    drop(receivers);
    cluster.shows("s1", streaming, &["1"]).await?;
    operator::promotable(cluster, "s2").await?;

    cluster
        .rows(
            "s1",
            "SELECT pg_create_physical_replication_slot('other' || n) FROM generate_series(1, 8) n",
        )
        .await?;
    subcommand(cluster, &rebuild).await?;
    ensure!(cluster.rows("s2", started).await? != before);
    expect(&cluster.connect("s2").await?, COUNT, &["200006"]).await
}

async fn a_rebuild_checks_its_own_host_first(
    cluster: &Cluster,
    elsewhere: &std::path::Path,
) -> Result<()> {
    let refused = async |words: &str| {
        let refused = subcommand(cluster, &["member", "rebuild", "s2", "--yes"]).await;
        let refused = refused.err().context("it was rebuilt")?.to_string();
        ensure!(refused.contains(words), "{refused}");
        Ok(())
    };
    let sparse = cluster.data("s1")?.join("base/1/999999");
    fs::File::create(&sparse)?.set_len(8 << 40)?;
    refused("enlarge the disk").await?;
    fs::remove_file(sparse)?;
    operator::promotable(cluster, "s2").await?;
    let locked = cluster.data("s2")?.join("certificates");
    fs::create_dir_all(locked.join("old"))?;
    fs::set_permissions(&locked, fs::Permissions::from_mode(0o555))?;
    refused("certificates: move it away").await?;
    fs::set_permissions(&locked, fs::Permissions::from_mode(0o777))?;
    operator::promotable(cluster, "s2").await?;
    expect(&cluster.connect("s2").await?, COUNT, &["200006"]).await?;

    let libraries =
        cluster.rows("s1", "SELECT setting FROM pg_config WHERE name='PKGLIBDIR'").await?;
    let library = elsewhere.join("extension.so");
    fs::copy(format!("{}/auto_explain.so", libraries.concat()), &library)?;
    let preload = format!("ALTER SYSTEM SET shared_preload_libraries='{}'", library.display());
    cluster.rows("s1", &preload).await?;
    subcommand(cluster, &["restart", "s1"]).await?;
    fs::remove_file(library)?;
    // Without data of the cluster, the server would get the source's settings.
    operator::stop(cluster, &["s2"], Signal::Terminate).await?;
    fs::remove_file(cluster.data("s2")?.join("global/pg_control"))?;
    refused("extension.so, which this host lacks").await?;
    ensure!(cluster.data("s2")?.join("base").exists(), "the data is deleted");

    // As Patroni leaves it.
    let hba = cluster.data("s1")?.join("pg_hba.conf");
    cluster.rows("s1", &format!("ALTER SYSTEM SET hba_file = '{}'", hba.display())).await?;
    cluster.rows("s1", "ALTER SYSTEM RESET shared_preload_libraries").await?;
    subcommand(cluster, &["restart", "s1"]).await?;
    subcommand(cluster, &["member", "rebuild", "s2", "--yes"]).await?;
    let own = cluster.data("s2")?.join("pg_hba.conf");
    cluster.shows("s2", "SHOW hba_file", &[&own.to_string_lossy()]).await
}

async fn a_standby_takes_over_when_all_but_the_primary_have_restarted() -> Result<()> {
    let cluster = Cluster::start_with_witness(&["--promote", "auto"]).await?;
    cluster.rows("s1", &format!("CREATE TABLE orders (); {INSERT}")).await?;
    cluster.protected("").await?;
    let others = ["witness-1", "s2-agent", "s2"];
    operator::stop(&cluster, &others, Signal::Kill).await?;
    operator::stop(&cluster, &["s1-agent", "s1"], Signal::Kill).await?;
    operator::start(&cluster, &others).await?;
    operator::protected(&cluster, "s1").await?;
    expect(&cluster.primary().await?, COUNT, &["1"]).await?;
    cluster.end().await
}
