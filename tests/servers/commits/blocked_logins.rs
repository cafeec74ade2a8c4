//! While an account statement waits for its ACK, MySQL blocks every login, and MariaDB every use of its grant tables.

use std::path::Path;

use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::support::operator::{self, SOON};
use crate::support::playground::Signal;
use crate::support::{Context, Flavor, Playground, Result, ensure, on_one_flavor, sql, wait};

on_one_flavor! { mysql, Mysql, #[long] an_account_statement_during_an_agent_restart_ends_in_a_failover }
on_one_flavor! { mariadb, Mariadb, #[long] a_restarted_agent_acknowledges_a_waiting_account_statement }

async fn an_account_statement_during_an_agent_restart_ends_in_a_failover(
    flavor: Flavor,
) -> Result<()> {
    let play = Playground::start_with(flavor, &["--promote", "auto"]).await?;
    let old = play.source()?;
    sql::run(&old, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    sql::run(&old, &["INSERT INTO d.t VALUES (1)"]).await?;
    let mut client = sql::connect(&old).await?;
    let index: String = client.query_first("SELECT @@log_bin_index").await?.context("no index")?;
    let files = std::fs::read_to_string(&index)?;
    let binlog = Path::new(&index).with_file_name(files.lines().last().context("no binlog")?);

    operator::stop(&play, &["s1-agent"], Signal::Terminate).await?;
    let statement = tokio::spawn(async move { client.query_drop("CREATE USER late").await });
    wait::until("the statement waits for its ACK", SOON, async || {
        ensure!(std::fs::read(&binlog)?.windows(6).any(|text| text == b"'late'"), "not logged");
        Ok(())
    })
    .await?;
    play.restart("s1-agent").await?;

    let replaced = |now: &Value| {
        now["source"] != "s1" && now["protection"] == "protected" && now["healthy"] == true
    };
    let status = operator::status(&play, "a failover", replaced).await?;
    let new = play.server(status["source"].as_str().context("no source")?)?;
    sql::run(&new, &["INSERT INTO d.t VALUES (2)"]).await?;
    ensure!(sql::number(&new, "SELECT COUNT(*) FROM d.t").await? == 2, "a row is lost");

    operator::alarm(&play, "PLM205", "SIGKILL").await?;
    operator::stop(&play, &["s1"], Signal::Kill).await?;
    ensure!(statement.await?.is_err(), "the statement returned OK without a quorum");
    play.end().await
}

async fn a_restarted_agent_acknowledges_a_waiting_account_statement(flavor: Flavor) -> Result<()> {
    let options = ["--promote", "manual", "--durability", "quorum"];
    let play = Playground::start_with(flavor, &options).await?;
    let source = play.source()?;
    sql::run(&source, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    for (signal, text) in [
        (Signal::Kill, "CREATE USER late"),
        (Signal::Terminate, "GRANT SELECT (id) ON d.t TO late"),
        (Signal::Kill, "DROP USER late"),
    ] {
        let mut client = sql::connect(&source).await?;
        operator::stop(&play, &["s1-agent"], signal).await?;
        let statement = tokio::spawn(async move { client.query_drop(text).await });
        wait::until("the statement waits for its ACK", SOON, async || {
            let waiting = "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%'";
            ensure!(sql::number(&source, waiting).await? == 1, "nothing waits");
            Ok(())
        })
        .await?;
        play.restart("s1-agent").await?;
        tokio::time::timeout(SOON, statement)
            .await
            .with_context(|| format!("{text} hangs"))???;
        operator::protected(&play, "").await?;
    }
    play.end().await
}
