//! No statement that the server accepts stops capture.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::purge::{commit, status_says};
use crate::servers::apply::large::dumped;
use crate::servers::failover::succeeded;
use crate::support::operator::subcommand;
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! { #[long_on_mysql] no_statement_stops_capture }

const SOON: Duration = Duration::from_secs(90);
/// Eight rows, 3.2 MB: over the limit of 2 MiB.
const ROWS: &str = "SELECT id, REPEAT('x', 400000) AS v FROM c.seed";

async fn no_statement_stops_capture(flavor: Flavor) -> Result<()> {
    let play = Playground::start(flavor).await?;
    for (agent, binlog) in [("s3-agent", true), ("s2-agent", false), ("s1-agent", false)] {
        let path = play.dir().join(format!("conf/{agent}.toml"));
        let keys = format!("[agent.server]\nmax_transaction = \"2MiB\"\nreplica_binlog = {binlog}");
        std::fs::write(&path, std::fs::read_to_string(&path)?.replace("[agent.server]", &keys))?;
        play.restart(agent).await?;
    }
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    let tables = [
        "CREATE DATABASE c",
        "CREATE TABLE c.seed (id INT PRIMARY KEY) -- START TRANSACTION",
        "INSERT INTO c.seed VALUES (1), (2), (3), (4), (5), (6), (7), (8)",
        &format!("CREATE TABLE c.copy {ROWS}"),
        "CREATE TABLE c.huge SELECT REPEAT('y', 4000000) AS v",
    ];
    commit(&s1, &tables).await?;
    xa(&s1, "committed", &["XA PREPARE 'committed'", "XA COMMIT 'committed'"]).await?;
    xa(&s1, "undone", &["XA PREPARE 'undone'", "XA ROLLBACK 'undone'"]).await?;
    xa(&s1, "direct", &["XA COMMIT 'direct' ONE PHASE"]).await?;
    xa(&s1, "held", &["XA PREPARE 'held'"]).await?;
    let chunked = dumped(&s1, &["--heads"], "\"kind\":\"chunk_end\"").await?;
    ensure!(chunked >= 5, "only {chunked} transactions were chunked");
    compare::caught_up(&play).await?;
    ensure!(
        sql::number(&s2, "SELECT COUNT(*) FROM c.held").await? == 0,
        "prepared rows are visible"
    );

    play.signal("s1", Signal::Kill).await?;
    status_says(&play, "PLM742").await?;
    wait::until("s2 is promoted", SOON, async || {
        subcommand(&play, &["switchover", "--to", "s2"]).await
    })
    .await?;
    succeeded(&play, "s1").await?;
    let prepared = http::token(&s2.agent.http).await?;
    let compress = match flavor {
        Flavor::Mariadb => "SET GLOBAL log_bin_compress=ON",
        Flavor::Mysql => "SET GLOBAL binlog_transaction_compression=ON",
    };
    commit(&s2, &["XA COMMIT 'held'", compress]).await?;
    xa(&s2, "packed", &["XA PREPARE 'packed'", "XA COMMIT 'packed'"]).await?;
    commit(&s2, &["DELETE FROM c.seed WHERE id = 8"]).await?;
    let s3 = play.server("s3")?;
    http::applied(&s3.agent.http, &http::token(&s2.agent.http).await?, SOON).await?;
    compare::equal(&s2, &s3).await?;
    let all = "committed=8 copy=8 direct=8 held=8 huge=1 packed=8 seed=8";
    for (table, rows) in all.split(' ').filter_map(|pair| pair.split_once('=')).take(6) {
        let found = sql::number(&s3, &format!("SELECT COUNT(*) FROM c.{table}")).await?;
        ensure!(found.to_string() == rows, "{table} has {found} rows");
    }
    for (from, expected) in [("earliest", all), (&prepared, "held=8 packed=8")] {
        let fed = tokio::time::timeout(SOON, inserts_fed(&s3, from)).await??;
        ensure!(fed == expected, "from {from}: {fed}");
    }
    replicas_stop_and_commits_return(&play, &s2).await?;
    play.end().await
}

/// An XA transaction that fills a table of its own name.
async fn xa(server: &Server, name: &str, end: &[&str]) -> Result<()> {
    let start: [&str; 4] = [
        &format!("CREATE TABLE c.{name} (id INT PRIMARY KEY, v LONGTEXT)"),
        &format!("XA START '{name}'"),
        &format!("INSERT INTO c.{name} {ROWS}"),
        &format!("XA END '{name}'"),
    ];
    commit(server, &[&start, end].concat()).await
}

/// Inserted rows by table, as the change feed has them up to its first DELETE.
async fn inserts_fed(server: &Server, from: &str) -> Result<String> {
    let mut command = tokio::process::Command::new(PLIMSOLL);
    command.args(["tail", "--agent", &server.agent.http, "--from", from]);
    let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("stdout")?).lines();
    let mut counts = BTreeMap::<String, u32>::new();
    loop {
        let line: Value =
            serde_json::from_str(&lines.next_line().await?.context("the feed ended")?)?;
        match (line["op"].as_str(), line["table"]["name"].as_str()) {
            (Some("insert"), Some(table)) => *counts.entry(table.to_owned()).or_default() += 1,
            (Some("delete"), _) => break,
            _ => {}
        }
    }
    Ok(counts.iter().map(|(table, rows)| format!("{table}={rows}")).collect::<Vec<_>>().join(" "))
}

/// An INCIDENT, a large change without transactions, and a large statement.
async fn replicas_stop_and_commits_return(play: &Playground, source: &Server) -> Result<()> {
    let table = "CREATE TABLE c.plain (id INT, v LONGBLOB) ENGINE=MyISAM";
    commit(source, &[table, "SET GLOBAL max_binlog_stmt_cache_size=32768"]).await?;
    let noise =
        "INSERT INTO c.plain SELECT a.id, RANDOM_BYTES(1000) FROM c.seed a, c.seed b, c.seed d";
    let overflow = tokio::time::timeout(SOON, sql::run(source, &[noise])).await?;
    ensure!(overflow.is_err(), "the statement cache did not overflow");
    commit(source, &["SET GLOBAL max_binlog_stmt_cache_size=DEFAULT"]).await?;
    let more = [
        &format!("INSERT INTO c.plain {ROWS}"),
        "SET binlog_format=STATEMENT, @v=REPEAT('z', 4000000)",
        "INSERT INTO c.plain VALUES (0, @v)",
        "INSERT INTO c.seed VALUES (9)",
    ];
    commit(source, &more).await?;
    status_says(play, "INCIDENT (26) cannot be applied").await?;
    let skipped =
        sql::number(&play.server("s3")?, "SELECT COUNT(*) FROM c.seed WHERE id = 9").await?;
    ensure!(skipped == 0, "a replica went on after the incident");
    Ok(())
}
