//! What an operator does to a server without thinking of its agent.

use std::fs;
use std::io::Write;

use crate::support::operator::{self, SOON, subcommand};
use crate::support::playground::{PLIMSOLL, send};
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Context, Result, Signal, ensure, http, wait};

on_postgres!(commits_go_on_and_status_is_true, a_primary_that_takes_no_connections_is_replaced);

async fn commits_go_on_and_status_is_true() -> Result<()> {
    let cluster = Cluster::start_with_witness(&[]).await?;
    cluster.primary().await?.batch_execute("CREATE TABLE orders ()").await?;
    let drop =
        async || cluster.rows("s1", "SELECT pg_drop_replication_slot('plimsoll_rewind')").await;
    wait::until("the slot is dropped", SOON, drop).await?;
    cluster.shows("s1", "SELECT count(*) FROM pg_replication_slots", &["2"]).await?;
    a_syntax_error_is_named(&cluster).await?;

    cluster.rows("s2", "ALTER SYSTEM RESET ALL").await?;
    cluster.rows("s1", "DROP DATABASE postgres WITH (FORCE)").await?;
    operator::start(&cluster, &["s2", "s1-agent"]).await?;
    write(&cluster).await?;
    cluster.shows("s2", "SELECT count(*) FROM orders", &["2"]).await?;
    cluster.rows("s1", "CREATE DATABASE postgres").await?;
    plimsoll_gives_up_the_postmasters_id(&cluster).await?;
    a_smart_shutdown_is_reported(&cluster).await?;
    cluster.end().await
}

async fn write(cluster: &Cluster) -> Result<()> {
    cluster.protected("").await?;
    cluster.primary().await?.batch_execute("INSERT INTO orders DEFAULT VALUES").await?;
    cluster.caught_up("s2").await
}

/// As after a power cut, when IDs count from 1 again.
async fn plimsoll_gives_up_the_postmasters_id(cluster: &Cluster) -> Result<()> {
    operator::stop(cluster, &["s2-agent", "s2"], Signal::Kill).await?;
    for subcommand in ["up", "agent"] {
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-ec", r#"sed -i "1s/.*/$$/" "$0"; exec "$@""#]);
        shell.arg(cluster.data("s2")?.join("postmaster.pid"));
        shell.args([PLIMSOLL, subcommand, "--config"]).arg(operator::config(cluster, "s2-agent"));
        let done = tokio::time::timeout(SOON, shell.kill_on_drop(true).output()).await;
        let said = String::from_utf8(done.context("it keeps the ID")??.stderr)?;
        ensure!(said.contains("PLM143") && said.contains("postmaster.pid"), "{said}");
    }
    operator::start(cluster, &["s2", "s2-agent"]).await?;
    cluster.caught_up("s2").await
}

async fn a_syntax_error_is_named(cluster: &Cluster) -> Result<()> {
    let mut file =
        fs::File::options().append(true).open(cluster.data("s1")?.join("postgresql.conf"))?;
    let length = file.metadata()?.len();
    for switch in ["off", "on"] {
        file.write_all(b"\nwork_mem = 4 MB x\n")?;
        let said = subcommand(cluster, &["protect", switch])
            .await
            .err()
            .context("it has switched")?
            .to_string();
        ensure!(said.contains("postgresql.conf, line ") && said.contains("syntax error"), "{said}");
        file.set_len(length)?;
        wait::until("it switches", SOON, async || subcommand(cluster, &["protect", switch]).await)
            .await?;
    }
    write(cluster).await
}

async fn a_smart_shutdown_is_reported(cluster: &Cluster) -> Result<()> {
    operator::promotable(cluster, "s2").await?;
    let (writer, _reader) = (cluster.connect("s1").await?, cluster.connect("s2").await?);
    send(cluster.pid_of("s2")?, Signal::Terminate)?;
    operator::not_promotable(cluster, "s2", "not replicating").await?;
    send(cluster.pid_of("s1")?, Signal::Terminate)?;
    operator::alarm(cluster, "PLM570", "smart shutdown").await?;
    operator::status(cluster, "not healthy", |now| now["healthy"] == false).await?;
    let role = http::get(&cluster.server("s1")?.agent.http, "/v1/role").await?;
    ensure!(role.0 == 503, "{role:?}");
    Ok(writer.batch_execute("INSERT INTO orders DEFAULT VALUES").await?)
}

async fn a_primary_that_takes_no_connections_is_replaced() -> Result<()> {
    let cluster = Cluster::start_with_witness(&["--promote", "auto"]).await?;
    cluster.primary().await?.batch_execute("CREATE TABLE orders ()").await?;
    write(&cluster).await?;
    operator::promotable(&cluster, "s2").await?;
    // Only the postmaster: the open sessions go on.
    let postmaster = cluster.pid_of("s1")?;
    send(postmaster, Signal::Stop)?;
    let replaced = operator::protected(&cluster, "s1").await;
    send(postmaster, Signal::Continue)?;
    replaced?;
    cluster.caught_up("s1").await?;
    operator::promotable(&cluster, "s1").await?;

    let hba = cluster.data("s2")?.join("pg_hba.conf");
    fs::write(&hba, format!("host replication all all reject\n{}", fs::read_to_string(&hba)?))?;
    cluster.set("s2", "work_mem", "5MB").await?;
    cluster.rows("s2", "SELECT pg_terminate_backend(pid) FROM pg_stat_replication").await?;
    cluster.protected("s2").await?;
    cluster.primary().await?.batch_execute("INSERT INTO orders DEFAULT VALUES").await?;
    cluster.end().await
}
