//! A primary crashes during a transaction with many subtransactions, and then accepts no logins as a standby.

use std::os::unix::fs::MetadataExt;

use crate::support::operator::{self, SOON, order};
use crate::support::playground::PLIMSOLL;
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Result, Signal, ensure, wait};

on_postgres!(a_primary_that_stays_closed_goes_on_or_rejoins);

const COUNT: &str = "SELECT count(*) FROM orders";

async fn a_primary_that_stays_closed_goes_on_or_rejoins() -> Result<()> {
    let cluster = Cluster::start_with_witness(&["--promote", "auto"]).await?;
    cluster.primary().await?.batch_execute("CREATE TABLE orders ()").await?;
    // It stays the source, because there is no other.
    crash(&cluster, "s1", &["s2-agent", "s1"]).await?;
    cluster.restart("s1").await?;
    cluster.rows("s1", "INSERT INTO orders DEFAULT VALUES").await?;
    cluster.restart("s2-agent").await?;
    writes_reach(&cluster, "s2", "3").await?;

    // It is replaced.
    crash(&cluster, "s1", &["s1"]).await?;
    cluster.protected("s1").await?;
    cluster.restart("s1").await?;
    writes_reach(&cluster, "s1", "5").await?;

    // It is released while its agent is away.
    order(&cluster, &["pause"]).await?;
    crash(&cluster, "s2", &["s2-agent", "s2"]).await?;
    let release = wait::until("s2 is released", SOON, async || release(&cluster, "s2").await);
    let ((), said) = tokio::try_join!(cluster.restart("s2"), release)?;
    ensure!(said.contains("promoting it with pg_ctl"), "{said}");
    cluster.restart("s2-agent").await?;
    writes_reach(&cluster, "s1", "7").await?;
    cluster.end().await
}

/// Commits one row, and kills the `processes` after a checkpoint whose snapshot of running transactions has overflowed.
async fn crash(cluster: &Cluster, primary: &str, processes: &[&str]) -> Result<()> {
    cluster.protected("").await?;
    operator::promotable(cluster, if primary == "s1" { "s2" } else { "s1" }).await?;
    let batch = cluster.connect(primary).await?;
    let savepoints = "SAVEPOINT one; INSERT INTO orders DEFAULT VALUES;".repeat(100);
    batch.batch_execute(&format!("BEGIN; {savepoints}")).await?;
    cluster.rows(primary, "INSERT INTO orders DEFAULT VALUES").await?;
    cluster.rows(primary, "CHECKPOINT").await?;
    for name in processes {
        cluster.signal(name, Signal::Kill).await?;
        if *name == "s2-agent" && primary == "s1" {
            operator::not_promotable(cluster, "s2", "not reporting").await?;
        }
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
