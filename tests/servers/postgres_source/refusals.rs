//! What a PostgreSQL source does not offer is refused by name, and its log can be inspected.

use std::fs;

use serde_json::{Value, json};
use wal::postgres::parse_lsn;

use crate::support::operator::{self, SOON, plimsoll, subcommand};
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Context, Result, Signal, ensure, http, wait};

on_postgres!(features_of_mysql_are_refused_and_the_log_is_readable);

async fn features_of_mysql_are_refused_and_the_log_is_readable() -> Result<()> {
    let cluster = Cluster::start_with_witness(&[]).await?;
    cluster
        .primary()
        .await?
        .batch_execute("CREATE TABLE t AS SELECT generate_series(1, 1000)")
        .await?;
    let inside =
        cluster.rows("s1", "SELECT (pg_current_wal_flush_lsn() - 8)::text").await?.concat();
    cluster.primary().await?.batch_execute("DROP TABLE t").await?;
    cluster.caught_up("s2").await?;
    subcommands(&cluster).await?;
    routes(&cluster).await?;
    router(&cluster).await?;
    operator::stop(&cluster, &["witness-1"], Signal::Terminate).await?;
    log(&cluster, &inside).await?;
    postgres_replica(&cluster).await?;
    cluster.end().await
}

fn refused(result: Result<String>, instead: &str) -> Result<()> {
    let error = result.err().with_context(|| format!("not refused: {instead}"))?.to_string();
    ensure!(error.contains("PLM577") && error.contains(instead), "{error}");
    Ok(())
}

async fn subcommands(cluster: &Cluster) -> Result<()> {
    for (arguments, instead) in [
        (&["verify"][..], "pg_amcheck"),
        (&["accept", "--replica", "s2"], "member rebuild"),
        (&["adopt", "--replica", "s2", "--at", "0-1-1"], "as a standby"),
        (&["rejoin", "--replica", "s2"], "plimsoll rewind"),
        (&["replica", "show", "s2"], "replays WAL"),
        (&["replica", "skip", "s2", "--lsn", "5", "--reason", "test"], "replays WAL"),
    ] {
        refused(subcommand(cluster, arguments).await, instead)?;
    }
    let agent = cluster.server("s2")?.agent.http;
    let tail = ["tail", "--from", "earliest", "--agent", &agent];
    refused(tokio::time::timeout(SOON, plimsoll(&tail)).await?, "logical decoding")?;
    let status = subcommand(cluster, &["status"]).await?;
    ensure!(status.contains("log format   3\n") && !status.contains("GTID"), "{status}");
    ensure!(status.contains(" on timeline 1"), "{status}");
    Ok(())
}

async fn routes(cluster: &Cluster) -> Result<()> {
    let (source, witness) = (cluster.source()?.agent.http, cluster.ready()?.witnesses.remove(0));
    for agent in [&source, &witness.agent.http] {
        let mut answers = Vec::new();
        for path in ["changes?from=earliest", "consumers", "applier", "token?gtid=0-1-1"] {
            answers.push(http::get(agent, &format!("/v1/{path}")).await?);
        }
        for path in
            ["adopt", "rejoin", "verify", "applier/skip", "eligibility/accept", "consumers/c"]
        {
            answers.push(http::post(agent, &format!("/v1/{path}"), json!({})).await?);
        }
        ensure!(
            answers.iter().all(|(status, body)| *status == 409 && body.contains("PLM577")),
            "{answers:?}"
        );
    }
    let (coordinator, token) = (cluster.coordinator()?, http::token(&source).await?);
    let path = format!("/v1/replica?after={token}");
    let route =
        wait::until("a route", SOON, async || http::json(&coordinator, &path).await).await?;
    ensure!(route["name"] == "s2" && route["engine"] == "postgresql", "{route}");
    let (status, body) = http::get(&coordinator, &format!("{path}&engine=mysql")).await?;
    ensure!(status == 400 && body.contains("PLM577"), "{body}");
    Ok(())
}

/// A router on the witness's configuration ends as soon as it has heard from the coordinator.
async fn router(cluster: &Cluster) -> Result<()> {
    let witness = fs::read_to_string(operator::config(cluster, "witness-1"))?;
    let coordinators =
        witness.lines().find(|line| line.starts_with("coordinators")).context("no coordinators")?;
    let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let users = "users = [{ name = 'app', password_env = 'PATH' }]";
    let file = operator::config(cluster, "router");
    fs::write(&file, format!("{witness}\n[router]\nlisten = '{port}'\n{coordinators}\n{users}\n"))?;
    let arguments = ["router", "--config", &file.to_string_lossy()];
    refused(tokio::time::timeout(SOON, plimsoll(&arguments)).await?, "target_session_attrs")
}

/// Both readers see the same WAL in the stopped witness's log, without gaps.
async fn log(cluster: &Cluster, inside: &str) -> Result<()> {
    let dir = cluster.ready()?.witnesses.remove(0).agent.log.to_string_lossy().into_owned();
    let lines =
        |text: &str| text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>();
    let range = |line: &Value| {
        Some((parse_lsn(line["wal"]["start"].as_str()?)?, parse_lsn(line["wal"]["end"].as_str()?)?))
    };
    plimsoll(&["log", "verify", &dir]).await?;
    let dump = lines(&plimsoll(&["log", "dump", &dir, "--json"]).await?)?;
    let ours: Vec<(u64, u64)> = dump.iter().filter_map(range).collect();
    ensure!(ours.len() > 1 && ours.is_sorted_by(|one, next| one.1 == next.0), "{ours:?}");

    let mut python = tokio::process::Command::new("python3");
    let reader = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/reader/plimsoll_log.py");
    let done = python.args([reader, &dir]).output().await?;
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    let read = lines(&String::from_utf8_lossy(&done.stdout))?;
    let theirs = read.iter().filter_map(|line| line["start"].as_u64().zip(line["end"].as_u64()));
    ensure!(read.len() == dump.len() && theirs.eq(ours), "the readers differ");

    let found = plimsoll(&["log", "find", &dir, "--wal-location", inside, "--json"]).await?;
    let (start, end) = range(&serde_json::from_str(&found)?).context("not a WAL record")?;
    ensure!(parse_lsn(inside).is_some_and(|at| (start..=end).contains(&at)), "{inside}: {found}");
    Ok(())
}

/// The witness returns with `[agent.postgres]`, and leaves that database alone.
async fn postgres_replica(cluster: &Cluster) -> Result<()> {
    let (file, server) = (operator::config(cluster, "witness-1"), cluster.source()?);
    fs::write(file.with_file_name("player.password"), &server.password)?;
    let login = format!(
        "port = {}\nuser = '{}'\npassword_file = 'player.password'",
        server.port, server.user
    );
    fs::write(
        &file,
        format!("{}\n[agent.postgres]\n{login}\ndatabase = 'app'\n", fs::read_to_string(&file)?),
    )?;
    operator::start(cluster, &["witness-1"]).await?;
    operator::alarm(cluster, "PLM577", "acts only as a witness").await?;
    cluster
        .shows("s1", "SELECT count(*)::text FROM pg_namespace WHERE nspname = 'plimsoll'", &["0"])
        .await
}
