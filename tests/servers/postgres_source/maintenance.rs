//! Planned restarts, changed limits, and a switchover beside a slow archiver and a stuck subscriber.

use std::process::Stdio;

use plimsoll_driver::send;

use crate::support::operator::{self, SOON, subcommand};
use crate::support::playground::{PLIMSOLL, exists};
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Context, Result, Signal, ensure, wait};

on_postgres! {
    #[long] restarts_and_a_switchover_cost_nothing,
    a_server_outside_its_unit_is_stopped,
}

async fn a_server_outside_its_unit_is_stopped() -> Result<()> {
    let without_effect = ["--postgres-agent-option", "stop_command=\"true\""];
    let cluster = Cluster::start_with_witness(&without_effect).await?;
    cluster.protected("").await?;
    operator::switchover(&cluster, "s2").await?;
    cluster.rows("s2", "CREATE TABLE later ()").await?;
    ensure!(cluster.words("s1-agent").contains("stop_command has had no effect"));
    cluster.end().await
}

async fn restarts_and_a_switchover_cost_nothing() -> Result<()> {
    let settings = ["archive_mode=on", "wal_level=logical", "wal_sender_timeout=0"];
    let settings = settings.map(|setting| ["--postgres-option", setting]).concat();
    // The agent starts the server again after a switchover, and must keep this.
    let mut command = std::process::Command::new(PLIMSOLL);
    command.env("BUCKET", "backups");
    let members = ["--replicas", "1", "--witnesses", "1"];
    let cluster = Cluster::start_by(command, &[&members, &settings[..]].concat()).await?;
    let tables = "CREATE UNLOGGED TABLE cache AS SELECT 7 AS id; CREATE TABLE orders ()";
    cluster.primary().await?.batch_execute(tables).await?;
    subcommand(&cluster, &["pause"]).await?;
    write(&cluster).await?;
    restart_with_locks(&cluster, "s1", 32).await?;
    ensure!(cluster.rows("s1", "TABLE cache").await? == ["7"], "the unlogged table was emptied");
    write(&cluster).await?;
    a_standby_with_a_lower_limit_is_not_promoted(&cluster).await?;
    a_crash_is_no_planned_restart(&cluster).await?;
    cluster.protected("").await?;
    subcommand(&cluster, &["resume"]).await?;
    a_switchover_waits_for_no_other_reader(&cluster).await?;
    cluster.end().await
}

/// After a crash it may have transactions that the quorum lacks, so it is promoted again, on a new timeline.
async fn a_crash_is_no_planned_restart(cluster: &Cluster) -> Result<()> {
    let timeline = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)";
    ensure!(cluster.rows("s1", timeline).await? == ["00000001"]);
    cluster.protected("").await?;
    let signal = cluster.data("s1")?.join("standby.signal");
    wait::until("standby.signal is back", SOON, async || Ok(signal.metadata()?)).await?;
    cluster.signal("s1", Signal::Kill).await?;
    cluster.restart("s1").await?;
    cluster.shows("s1", timeline, &["00000002"]).await
}

async fn restart_with_locks(cluster: &Cluster, name: &str, locks: u32) -> Result<()> {
    cluster.rows(name, &format!("ALTER SYSTEM SET max_locks_per_transaction = {locks}")).await?;
    cluster.restart(name).await
}

async fn write(cluster: &Cluster) -> Result<()> {
    cluster.primary().await?.batch_execute("INSERT INTO orders DEFAULT VALUES").await?;
    cluster.caught_up("s2").await
}

async fn a_standby_with_a_lower_limit_is_not_promoted(cluster: &Cluster) -> Result<()> {
    restart_with_locks(cluster, "s1", 128).await?;
    let words = "max_locks_per_transaction is 64 here, and 128 at the primary";
    operator::alarm(cluster, "PLM571", words).await?;
    let excluded = |now: &serde_json::Value| now["members"][1]["promotable"] == false;
    operator::status(cluster, "s2 cannot be promoted", excluded).await?;
    restart_with_locks(cluster, "s2", 128).await?;
    write(cluster).await
}

async fn a_switchover_waits_for_no_other_reader(cluster: &Cluster) -> Result<()> {
    let hold = tempfile::NamedTempFile::new()?;
    let archive = format!("while test -e {}; do sleep 0.1; done", hold.path().display());
    cluster.rows("s1", &format!("ALTER SYSTEM SET archive_command = '{archive}'")).await?;
    cluster.rows("s1", "SELECT pg_reload_conf(), pg_switch_wal()").await?;
    let _consumer = stuck_consumer(cluster).await?;
    write(cluster).await?;

    let postmaster = cluster.pid_of("s1")?;
    operator::switchover(cluster, "s2").await?;
    cluster.rows("s2", "INSERT INTO orders DEFAULT VALUES").await?;
    ensure!(exists(postmaster), "the former primary did not wait for its archiver");
    drop(hold);
    cluster.protected("s1").await?;
    cluster.shows("s1", "SELECT count(*) FROM orders", &["5"]).await?;
    let environment =
        "CREATE TEMP TABLE seen (value text); COPY seen FROM PROGRAM 'printenv BUCKET'; TABLE seen";
    operator::switchover(cluster, "s1").await?;
    cluster.shows("s1", environment, &["backups"]).await
}

/// A logical consumer at `s1` that confirms nothing.
pub async fn stuck_consumer(cluster: &Cluster) -> Result<tokio::process::Child> {
    let mut command = tokio::process::Command::new(cluster.program("pg_recvlogical"));
    command.args(["--slot=changes", "--create-slot", "--plugin=pgoutput", "--start", "--file=-"]);
    command.args(["-oproto_version=1", "-opublication_names=everything", "--dbname"]);
    command.arg(cluster.source()?.postgres_url()).stdout(Stdio::null()).kill_on_drop(true);
    cluster.rows("s1", "CREATE PUBLICATION everything FOR ALL TABLES").await?;
    let subscriber = command.spawn()?;
    let state = "SELECT state FROM pg_stat_replication WHERE application_name = 'pg_recvlogical'";
    cluster.shows("s1", state, &["streaming"]).await?;
    send(subscriber.id().context("pg_recvlogical has ended")?, Signal::Stop)?;
    Ok(subscriber)
}
