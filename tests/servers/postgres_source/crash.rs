//! A server restarts during a transaction with many subtransactions, and then accepts no logins as a standby.

use std::os::unix::fs::MetadataExt;

use tokio_postgres::Client;

use crate::support::operator::{self, SOON, subcommand};
use crate::support::playground::{PLIMSOLL, send};
use crate::support::postgres::{connect, rows};
use crate::support::postgres_source::{Cluster, config, on_postgres};
use crate::support::{Result, Signal, ensure, wait};

on_postgres!(
    a_primary_that_stays_closed_goes_on_or_rejoins,
    a_standby_that_stays_closed_is_promoted
);

const COUNT: &str = "SELECT count(*) FROM orders";

async fn a_primary_that_stays_closed_goes_on_or_rejoins() -> Result<()> {
    let cluster = Cluster::start_with_witness(&["--promote", "auto"]).await?;
    cluster.primary().await?.batch_execute("CREATE TABLE orders ()").await?;
    // It stays the source, because there is no other.
    cluster.protected("").await?;
    operator::stop(&cluster, &["s2-agent"], Signal::Kill).await?;
    operator::not_promotable(&cluster, "s2", "not reporting").await?;
    let batch = overflow(&cluster, "s1").await?;
    send(rows(&batch, "SELECT pg_backend_pid()").await?.concat().parse()?, Signal::Kill)?;
    wait::until("s1 is started as the primary", SOON, async || {
        ensure!(cluster.words("s1-agent").contains("starting it as the primary"), "not yet");
        Ok(())
    })
    .await?;
    cluster.rows("s1", "INSERT INTO orders DEFAULT VALUES").await?;
    cluster.restart("s2-agent").await?;
    writes_reach(&cluster, "s2", "3").await?;

    // It is replaced.
    crash(&cluster, "s1", &["s1"]).await?;
    cluster.protected("s1").await?;
    cluster.restart("s1").await?;
    writes_reach(&cluster, "s1", "5").await?;

    // It is released while its agent is away.
    subcommand(&cluster, &["pause"]).await?;
    crash(&cluster, "s2", &["s2-agent", "s2"]).await?;
    let release = wait::until("s2 is released", SOON, async || release(&cluster, "s2").await);
    let ((), said) = tokio::try_join!(cluster.restart("s2"), release)?;
    ensure!(said.contains("promoting it with pg_ctl"), "{said}");
    cluster.restart("s2-agent").await?;
    writes_reach(&cluster, "s1", "7").await?;
    cluster.end().await
}

async fn a_standby_that_stays_closed_is_promoted() -> Result<()> {
    let cluster = Cluster::start_with_witness(&["--promote", "auto"]).await?;
    cluster.primary().await?.batch_execute("CREATE TABLE orders ()").await?;
    let _batch = overflow(&cluster, "s1").await?;
    // Its token covers the checkpoint.
    cluster.rows("s1", "INSERT INTO orders DEFAULT VALUES").await?;
    cluster.caught_up("s2").await?;
    cluster.rows("s2", "CHECKPOINT").await?;
    let (server, agent) = (cluster.server("s1")?, cluster.pid_of("s1-agent")?);
    let postmaster = cluster.pid_of("s1")?;
    let lose_the_primary = async {
        let is_closed = |now: &serde_json::Value| {
            now["members"][1].to_string().contains("accepts no logins yet")
        };
        operator::status(&cluster, "s2 stays closed", is_closed).await?;
        connect(&config(&server)?)
            .await?
            .batch_execute("INSERT INTO orders DEFAULT VALUES")
            .await?;
        [agent, postmaster].into_iter().try_for_each(|pid| send(pid, Signal::Kill))
    };
    // The restart returns once the server accepts logins.
    tokio::try_join!(cluster.restart("s2"), lose_the_primary)?;
    cluster.protected("s1").await?;
    ensure!(cluster.words("s2-agent").contains("promoting it with pg_ctl"));
    operator::start(&cluster, &["s1-agent", "s1"]).await?;
    writes_reach(&cluster, "s1", "4").await?;
    cluster.end().await
}

/// Commits one row, and runs a checkpoint whose snapshot has overflowed because of the returned session.
async fn overflow(cluster: &Cluster, primary: &str) -> Result<Client> {
    let batch = cluster.connect(primary).await?;
    let savepoints = "SAVEPOINT one; INSERT INTO orders DEFAULT VALUES;".repeat(100);
    batch.batch_execute(&format!("BEGIN; {savepoints}")).await?;
    cluster.rows(primary, "INSERT INTO orders DEFAULT VALUES").await?;
    cluster.rows(primary, "CHECKPOINT").await?;
    Ok(batch)
}

/// Kills the `processes` after an [`overflow`].
async fn crash(cluster: &Cluster, primary: &str, processes: &[&str]) -> Result<()> {
    cluster.protected("").await?;
    operator::promotable(cluster, if primary == "s1" { "s2" } else { "s1" }).await?;
    let _batch = overflow(cluster, primary).await?;
    for name in processes {
        cluster.signal(name, Signal::Kill).await?;
    }
    Ok(())
}

async fn writes_reach(cluster: &Cluster, standby: &str, count: &str) -> Result<()> {
    cluster.primary().await?.batch_execute("INSERT INTO orders DEFAULT VALUES").await?;
    // It logs a snapshot, with which a standby can open.
    cluster.primary().await?.batch_execute("CHECKPOINT").await?;
    cluster.shows(standby, COUNT, &[count]).await
}

/// `plimsoll release` as the server's user. In root's playground, that user needs a capability to reach its files.
async fn release(cluster: &Cluster, name: &str) -> Result<String> {
    let (owner, mut command) =
        (cluster.data(name)?.metadata()?.uid(), tokio::process::Command::new("setpriv"));
    if owner != cluster.home().metadata()?.uid() {
        command.args(["--inh-caps=+dac_override", "--ambient-caps=+dac_override"]);
        command.arg(format!("--reuid={owner}")).arg("--securebits=+no_setuid_fixup");
    }
    command.args([PLIMSOLL, "release", "--yes", "--config"]);
    let done = command.arg(operator::config(cluster, &format!("{name}-agent"))).output().await?;
    let said = String::from_utf8_lossy(&done.stderr).into_owned();
    ensure!(done.status.success(), "{said}");
    Ok(said)
}
