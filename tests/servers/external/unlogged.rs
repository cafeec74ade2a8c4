//! DDL with `sql_log_bin=0`, and what checking for it costs.

use serde_json::json;

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::operator::SOON;
use crate::support::postgres::{Role, Standalone, rows};
use crate::support::{Context, Result, Signal, ensure, wait};

super::on_each_kind!(unlogged_ddl_puts_no_value_into_another_column);

const SHOP: &str =
    "CREATE DATABASE shop; CREATE TABLE shop.pay (id INT PRIMARY KEY, net INT, tax INT)";
const REMEDY: &str = "--snapshot-tables shop.pay --allow-missing";
const TABLES: u64 = 40;

async fn unlogged_ddl_puts_no_value_into_another_column(kind: Kind) -> Result<()> {
    let (server, postgres) = tokio::try_join!(Server::start(kind, 1, ""), Standalone::start(&[]))?;
    server.run(SHOP).await?;
    let mut tail = Job::tail("reader", server.port, "")?;
    tail.says("following").await?;
    tables_share_a_login(&server, &tail).await?;
    let mut mirror = Job::mirror(server.port, &postgres)?;
    mirror.says("applying").await?;

    // Only one of the two definitions fits each row.
    tail.stop(Signal::Interrupt).await?;
    server
        .run(
            "INSERT INTO shop.pay VALUES (1, 100, 19); SET sql_log_bin = 0; ALTER TABLE shop.pay ADD tip INT; \
             SET sql_log_bin = 1; INSERT INTO shop.pay VALUES (2, 100, 19, 5)",
        )
        .await?;
    tail.start()?;
    prints(&tail, json!({"id": 1, "net": 100, "tax": 19})).await?;
    prints(&tail, json!({"id": 2, "net": 100, "tax": 19, "tip": 5})).await?;
    let query = "SELECT id, net, tax FROM shop.pay WHERE tip = 5 ORDER BY id";
    has(&postgres, query, &["2|100|19"]).await.with_context(|| mirror.said())?;

    // Both fit. Only MariaDB tells when the table was altered, in whole seconds.
    server
        .run(
            "SET sql_log_bin = 0; ALTER TABLE shop.pay MODIFY tax INT AFTER id; SET sql_log_bin = 1; DO SLEEP(1.1); \
             INSERT INTO shop.pay (id, net, tax, tip) VALUES (3, 100, 19, 5)",
        )
        .await?;
    has(&postgres, query, &["2|100|19", "3|100|19"]).await.with_context(|| mirror.said())?;
    let third = json!({"id": 3, "net": 100, "tax": 19, "tip": 5});
    // A periodic record of the definitions may have come in between.
    let has_stopped = wait::until("the feed decides", SOON, async || {
        let has_stopped = tail.said().contains(REMEDY);
        let is_printed = tail.changes()?.iter().any(|change| change["after"]["id"] == 3);
        ensure!(has_stopped || is_printed, "{}", tail.said());
        Ok(has_stopped)
    })
    .await?;
    if has_stopped {
        ensure!(kind != Kind::Mariadb, "{}", tail.said());
        tail.fails_with(REMEDY).await?;
        tail.restart_with(&tail.arguments.clone(), REMEDY)?;
    }
    prints(&tail, third).await?;
    server.run("INSERT INTO shop.pay (id, net, tax) VALUES (4, 100, 19)").await?;
    prints(&tail, json!({"id": 4, "net": 100, "tax": 19, "tip": null})).await?;
    drop(tail);
    an_undecodable_value_stops_only_its_table(&server, &postgres, &mut mirror).await?;
    server.only_read()
}

/// The row has a label that neither the log nor the server knows.
async fn an_undecodable_value_stops_only_its_table(
    server: &Server,
    postgres: &Standalone,
    mirror: &mut Job,
) -> Result<()> {
    let table = "CREATE TABLE shop.odd (id INT PRIMARY KEY, e ENUM('a'))";
    server.run(&format!("{table}; INSERT INTO shop.odd VALUES (1, 'a')")).await?;
    has(postgres, "SELECT id FROM shop.odd", &["1"]).await.with_context(|| mirror.said())?;
    let reader = postgres.connect(Role::Reader).await?;
    let file = "SELECT pg_relation_filenode('shop.pay')::text";
    let before = rows(&reader, file).await?;
    mirror.stop(Signal::Interrupt).await?;
    server
        .run(
            "USE shop; SET sql_log_bin = 0; ALTER TABLE odd MODIFY e ENUM('a', 'b'); SET sql_log_bin = 1; BEGIN; \
             INSERT INTO pay (id) VALUES (5); INSERT INTO odd VALUES (2, 'a'), (3, 'b'); \
             INSERT INTO pay (id) VALUES (6); COMMIT; DELETE FROM odd WHERE id = 3; \
             SET sql_log_bin = 0; ALTER TABLE odd MODIFY e ENUM('a')",
        )
        .await?;
    mirror.start()?;
    let ids = "SELECT id FROM shop.pay WHERE id > 4 ORDER BY id";
    has(postgres, ids, &["5", "6"]).await.with_context(|| mirror.said())?;
    let ids = "SELECT id FROM shop.odd ORDER BY id";
    has(postgres, ids, &["1", "2"]).await.with_context(|| mirror.said())?;
    ensure!(rows(&reader, file).await? == before, "another table was copied again");
    Ok(())
}

async fn prints(tail: &Job, row: serde_json::Value) -> Result<()> {
    tail.prints(row["id"].as_u64().context("no id")?).await?;
    let changes = tail.changes()?;
    let mut same = changes.iter().filter(|change| change["after"]["id"] == row["id"]);
    ensure!(same.all(|change| change["after"] == row), "not {row}: {changes:#?}");
    Ok(())
}

async fn tables_share_a_login(server: &Server, tail: &Job) -> Result<()> {
    let logins = async || -> Result<u64> {
        let row = server.rows("SHOW GLOBAL STATUS LIKE 'Connections'").await?.concat();
        Ok(row.split('|').next_back().context("no value")?.parse()?)
    };
    let each = |sql: &str| {
        let all = (0..TABLES).map(|at| sql.replace('#', &(100 + at).to_string()));
        all.collect::<Vec<_>>().join(";")
    };
    server.run(&each("CREATE TABLE shop.t# (id INT PRIMARY KEY, b BINARY(16))")).await?;
    let before = logins().await?;
    server.run(&each("INSERT INTO shop.t# (id) VALUES (#)")).await?;
    tail.prints(99 + TABLES).await?;
    let made = logins().await? - before;
    ensure!(made < TABLES / 2, "{made} logins for {TABLES} tables");
    server.run(&each("DROP TABLE shop.t#")).await
}
