//! Clients never stay with a second primary, and no commit is erased without an alarm.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};

use serde_json::Value;

use super::commit::waiting_commit;
use crate::support::operator::{self, SOON, subcommand};
use crate::support::playground::send;
use crate::support::postgres::expect;
use crate::support::postgres_source::{Cluster, START_AFTER_CRASH, on_postgres};
use crate::support::{Result, Signal, ensure, http, process, wait};

on_postgres! {
    a_former_primary_whose_shutdown_hangs_returns,
    a_new_cluster_refuses_the_server_of_another,
    #[long] a_replaced_or_cut_off_primary_is_closed,
    #[long] a_standby_that_was_promoted_by_hand_returns,
    a_timeline_with_the_clusters_number_and_fork_is_noticed,
    leave_refuses_a_second_primary_that_commits,
}

const IS_STANDBY: &str = "SELECT pg_is_in_recovery()";
const IDS: &str = "SELECT id FROM orders ORDER BY id";

async fn a_replaced_or_cut_off_primary_is_closed() -> Result<()> {
    let cluster =
        Cluster::start_with_witness(&["--promote", "auto", "--postgres-option", "autovacuum=off"])
            .await?;
    cluster.primary().await?.batch_execute("CREATE TABLE orders (id int)").await?;
    let timers = "promote_pause = \"100ms\"\nagent_grace = \"2s\"\nmembers = [";
    operator::edit(&cluster, "coordinator-1", "members = [", timers)?;
    it_closes_itself(&cluster).await?;
    it_closes_itself_after_its_agents_restart(&cluster).await?;
    its_successor_closes_it(&cluster).await?;
    it_boots_as_a_standby_after_a_pause(&cluster).await?;
    cluster.end().await
}

async fn leave_refuses_a_second_primary_that_commits() -> Result<()> {
    let cluster = Cluster::start_with_witness(&[]).await?;
    operator::stop(&cluster, &["s2-agent"], Signal::Kill).await?;
    // First, because the source closes a second primary whose COMMITs wait for an agent.
    cluster.set("s2", "synchronous_standby_names", "").await?;
    cluster.rows("s2", "SELECT pg_promote()").await?;
    let config = operator::config(&cluster, "s2-agent");
    let text = fs::read_to_string(&config)?;
    fs::write(&config, format!("# Written by plimsoll init or join\n{text}"))?;
    let left = operator::plimsoll(&["leave", "--yes", "--config", &config.to_string_lossy()]).await;
    let said = left.unwrap_or_else(|error| format!("{error:#}"));
    ensure!(said.contains("is a primary that commits") && config.exists(), "{said}");
    cluster.end().await
}

/// The host has lost its `data_dir`, and the first cluster may have another source by now.
async fn a_new_cluster_refuses_the_server_of_another() -> Result<()> {
    let cluster = Cluster::start(&["--replicas", "0", "--witnesses", "1"]).await?;
    cluster.rows("s1", "CREATE TABLE orders (id int)").await?;
    let lost = ["coordinator-1", "witness-1", "s1-agent"];
    // The primary still runs, or has restarted as a standby.
    for (stopped, expected) in [(&[][..], "f|plimsoll"), (&["s1"], "t|plimsoll")] {
        operator::stop(&cluster, &[&lost, stopped].concat(), Signal::Kill).await?;
        for name in lost {
            // The agent's user cannot create the directory.
            let mut empty = std::process::Command::new("find");
            empty.arg(cluster.dir().join(name)).args(["-mindepth", "1", "-delete"]);
            ensure!(empty.status()?.success());
        }
        operator::start(&cluster, &[stopped, &lost].concat()).await?;
        operator::alarm(&cluster, "PLM571", "join --replace").await?;
        let state =
            "SELECT concat(pg_is_in_recovery(), '|', current_setting('synchronous_standby_names'))";
        expect(&cluster.connect("s1").await?, state, &[expected]).await?;
    }
    let config = operator::config(&cluster, "s1-agent");
    operator::plimsoll(&["release", "--force", "--yes", "--config", &config.to_string_lossy()])
        .await?;
    cluster.rows("s1", "INSERT INTO orders VALUES (1)").await?;
    operator::status(&cluster, "the new cluster runs", |now| now["healthy"] == true).await?;
    cluster.end().await
}

async fn it_closes_itself(cluster: &Cluster) -> Result<()> {
    let agent = cluster.server("s1")?.agent.http;
    let token = http::token(&agent).await?;
    operator::stop(cluster, &["coordinator-1", "witness-1", "s2-agent"], Signal::Kill).await?;
    let commit = waiting_commit(cluster, "INSERT INTO orders VALUES (1)").await?;
    cluster.shows("s1", IS_STANDBY, &["t"]).await?;
    ensure!(commit.await?.is_err(), "a COMMIT succeeded without the quorum");
    let waited = http::get(&agent, &format!("/v1/wait?after={token}&timeout=10ms")).await?;
    ensure!(waited.0 == 503, "it serves token reads, and may not have replayed them: {waited:?}");
    operator::start(cluster, &["coordinator-1", "witness-1", "s2-agent"]).await?;
    cluster.shows("s1", IS_STANDBY, &["f"]).await?;
    cluster.shows("s2", IDS, &["1"]).await
}

async fn it_closes_itself_after_its_agents_restart(cluster: &Cluster) -> Result<()> {
    cluster.protected("").await?;
    operator::stop(cluster, &["coordinator-1", "s1-agent"], Signal::Kill).await?;
    cluster.restart("s1-agent").await?;
    cluster.shows("s1", IS_STANDBY, &["t"]).await?;
    cluster.restart("coordinator-1").await?;
    cluster.shows("s1", IS_STANDBY, &["f"]).await
}

async fn its_successor_closes_it(cluster: &Cluster) -> Result<()> {
    cluster.protected("").await?;
    operator::promotable(cluster, "s2").await?;
    subcommand(cluster, &["pause"]).await?;
    cluster.signal("s1-agent", Signal::Kill).await?;
    let cancelled = waiting_commit(cluster, "INSERT INTO orders VALUES (-1)").await?;
    cluster
        .rows(
            "s1",
            "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event='SyncRep'",
        )
        .await?;
    cancelled.await??;
    let waiting =
        waiting_commit(cluster, "SELECT pg_switch_wal(); INSERT INTO orders VALUES (-2)").await?;
    subcommand(cluster, &["resume"]).await?;
    cluster.shows("s1", IS_STANDBY, &["t"]).await?;
    ensure!(waiting.await?.is_err(), "a COMMIT succeeded at the former primary");
    cluster.primary().await?.batch_execute("INSERT INTO orders VALUES (2)").await?;

    cluster.restart("s1-agent").await?;
    cluster.shows("s1", IDS, &["1", "2"]).await?;
    cluster.restart("s1-agent").await?;
    operator::alarm(cluster, "PLM579", "discarded: 2 commits after").await?;
    let (saved, alarms) =
        (cluster.dir().join("s1-agent/diverged-wal"), format!("{:?}", cluster.alarms("s1").await?));
    let listed = list_as_the_manual_says(cluster, &saved, &alarms).await?;
    ensure!(listed.matches("desc: COMMIT").count() == 2, "{listed}");
    fs::remove_dir_all(saved)?;
    operator::status(cluster, "no more PLM579", |now| !now.to_string().contains("PLM579"))
        .await
        .map(drop)
}

async fn list_as_the_manual_says(
    cluster: &Cluster,
    saved: &std::path::Path,
    alarm: &str,
) -> Result<String> {
    let page = include_str!("../../../docs/errors/PLM579.md");
    let recipe = page
        .split("`pg_waldump ")
        .nth(1)
        .and_then(|rest| rest.split('`').next())
        .unwrap_or_default();
    let after = |words| {
        alarm.split(words).nth(1).and_then(|rest| rest.split([' ', '.']).next()).unwrap_or_default()
    };
    let recipe = recipe
        .replace("LOCATION", after("commits after "))
        .replace("TIMELINE", after("on timeline "));
    let mut command = tokio::process::Command::new(cluster.program("pg_waldump"));
    let done = command.args(recipe.split(' ')).current_dir(saved).output().await?;
    Ok(String::from_utf8([done.stdout, done.stderr].concat())?)
}

async fn it_boots_as_a_standby_after_a_pause(cluster: &Cluster) -> Result<()> {
    subcommand(cluster, &["pause"]).await?;
    operator::promotable(cluster, "s1").await?;
    cluster.caught_up("s1").await?;
    let postmaster = cluster.pid_of("s2")?;
    cluster.signal("s2", Signal::Terminate).await?;
    process::exits("the postmaster exits", SOON, postmaster).await?;
    operator::stop(cluster, &["s2-agent"], Signal::Terminate).await?;
    subcommand(cluster, &["resume"]).await?;
    cluster.protected("s2").await?;
    cluster.restart("s2").await?;
    expect(&cluster.connect("s2").await?, IS_STANDBY, &["t"]).await?;
    cluster.restart("s2-agent").await?;
    cluster.caught_up("s2").await?;
    ensure!(
        !cluster.words("s2-agent").contains("PLM579"),
        "an alarm, although nothing was discarded"
    );
    Ok(())
}

async fn a_standby_that_was_promoted_by_hand_returns() -> Result<()> {
    let small = ["--postgres-option", "wal_segment_size=1MB"];
    let cluster = Cluster::start_with_witness(&[START_AFTER_CRASH, small].concat()).await?;
    // Its shutdown checkpoint removes the files back to the last common checkpoint, which pg_rewind reads.
    cluster.rows("s1", "CREATE TABLE orders AS SELECT generate_series(1, 50000) id").await?;
    cluster.caught_up("s2").await?;
    cluster.rows("s2", "SELECT pg_promote(false)").await?;
    follows_after_rewinds(&cluster, 1).await?;
    ensure!(cluster.words("s2-agent").contains("restored the WAL that pg_rewind needs"));

    // Without its agent, which the second time has died just after starting it.
    for (rewinds, step) in [(2, Value::Null), (3, "starting".into())] {
        cluster.signal("s2-agent", Signal::Kill).await?;
        let file = cluster.dir().join("s2-agent/postgres.json");
        let mut stored: Value = serde_json::from_slice(&fs::read(&file)?)?;
        stored["step"] = step;
        fs::write(file, stored.to_string())?;
        is_promoted_and_closed(&cluster).await?;
        cluster.restart("s2-agent").await?;
        follows_after_rewinds(&cluster, rewinds).await?;
    }

    // It is a standby again when its agent returns.
    cluster.signal("s2-agent", Signal::Kill).await?;
    is_promoted_and_closed(&cluster).await?;
    restart_as_standby(&cluster).await?;
    cluster.rows("s1", "CHECKPOINT").await?;
    cluster.restart("s2-agent").await?;
    follows_after_rewinds(&cluster, 4).await?;

    // Its earlier timelines had the number that it takes now.
    operator::switchover(&cluster, "s2").await?;
    cluster.rows("s2", "INSERT INTO orders VALUES (0)").await?;
    cluster.shows("s1", "SELECT count(*) FROM orders", &["50005"]).await?;
    cluster.end().await
}

async fn is_promoted_and_closed(cluster: &Cluster) -> Result<()> {
    let promote =
        "SELECT split_part(pg_read_file('postmaster.pid'), chr(10), 1) WHERE pg_promote(false)";
    let postmaster = cluster.rows("s2", promote).await?.concat().parse()?;
    process::exits("the postmaster exits", SOON, postmaster).await
}

async fn restart_as_standby(cluster: &Cluster) -> Result<()> {
    let data = cluster.data("s2")?;
    fs::write(data.join("standby.signal"), "")?;
    chown(data.join("standby.signal"), Some(data.metadata()?.uid()), None)?;
    cluster.restart("s2").await
}

/// After the primary's end, an operator promotes one standby and the cluster the other. The primary is killed, because
/// a standby may never learn that a shutdown's last record is committed.
async fn a_timeline_with_the_clusters_number_and_fork_is_noticed() -> Result<()> {
    let cluster = Cluster::start(&[]).await?;
    cluster.rows("s1", "CREATE TABLE orders (id int)").await?;
    wait::until("s2 has replayed all WAL", SOON, async || {
        let replayed = cluster.rows("s2", "SELECT pg_last_wal_replay_lsn()").await?;
        ensure!(replayed == cluster.rows("s1", "SELECT pg_current_wal_flush_lsn()").await?);
        Ok(())
    })
    .await?;
    operator::stop(&cluster, &["s1"], Signal::Kill).await?;
    operator::stop(&cluster, &["s2-agent"], Signal::Kill).await?;
    cluster.rows("s2", "SELECT pg_promote()").await?;
    cluster.rows("s2", "SET synchronous_commit = local; INSERT INTO orders VALUES (-1)").await?;
    restart_as_standby(&cluster).await?;

    operator::switchover(&cluster, "s3").await?;
    cluster.rows("s3", "INSERT INTO orders VALUES (1)").await?;
    cluster.restart("s2-agent").await?;
    operator::alarm(&cluster, "PLM579", "discarded: 1 commit after").await?;
    cluster.shows("s2", IDS, &["1"]).await?;
    cluster.end().await
}

async fn follows_after_rewinds(cluster: &Cluster, count: usize) -> Result<()> {
    wait::until("s2 is rewound", SOON, async || {
        ensure!(
            cluster.words("s2-agent").matches("the server is rewound").count() == count,
            "not yet"
        );
        Ok(())
    })
    .await?;
    cluster.rows("s1", "INSERT INTO orders VALUES (0)").await?;
    cluster.shows("s2", "SELECT count(*) FROM orders WHERE id = 0", &[&count.to_string()]).await
}

async fn a_former_primary_whose_shutdown_hangs_returns() -> Result<()> {
    let cluster = Cluster::start_with_witness(&[]).await?;
    cluster.rows("s1", "CREATE TABLE orders (id int)").await?;
    cluster.caught_up("s2").await?;
    operator::promotable(&cluster, "s2").await?;
    let writer = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'";
    send(cluster.rows("s2", writer).await?.concat().parse()?, Signal::Stop)?;
    cluster.rows("s2", "SELECT pg_promote(false)").await?;
    follows_after_rewinds(&cluster, 1).await?;
    ensure!(cluster.words("s2-agent").contains("stopping it in immediate mode"));
    cluster.end().await
}
