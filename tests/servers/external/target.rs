//! `mirror` at a target that has publications, or that keeps failing.

use std::time::Instant;

use serde_json::Value;

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::operator::{SOON, plimsoll};
use crate::support::postgres::{Role, Standalone, expect, rows};
use crate::support::{Context, Flavor, Result, ensure, on_one_flavor, wait};

on_one_flavor!(mariadb, Mariadb, a_publication_stops_nothing a_lasting_error_is_shown_and_retried_with_backoff
    a_copy_that_keeps_failing_counts_each_table_once);

async fn start(data: &str, settings: &[&str]) -> Result<(Server, Standalone)> {
    let (server, postgres) =
        tokio::try_join!(Server::start(Kind::Mariadb, 1, ""), Standalone::start(settings))?;
    server.run(&format!("CREATE DATABASE shop; USE shop; {data}")).await?;
    Ok((server, postgres))
}

async fn status(mirror: &Job) -> Result<Value> {
    let config = mirror.state()?.join("plimsoll.toml").display().to_string();
    let mut command = tokio::process::Command::new(crate::support::playground::PLIMSOLL);
    // It exits with 1 while something is wrong.
    let done = command.args(["status", "--json", "--config", &config]).output().await?;
    Ok(serde_json::from_slice::<Value>(&done.stdout)?["members"][1].take())
}

async fn a_publication_stops_nothing(_: Flavor) -> Result<()> {
    let tables = ["keyless", "wide", "unkeyed", "older", "named", "later"];
    let data = "CREATE TABLE keyless (k TEXT, n INT); CREATE TABLE older LIKE keyless; \
        CREATE TABLE wide (k VARCHAR(700) CHARSET utf8mb4 PRIMARY KEY, n INT); \
        CREATE TABLE unkeyed (k VARCHAR(9) PRIMARY KEY, n INT); CREATE TABLE named (k VARCHAR(9) PRIMARY KEY, n TEXT, old INT); \
        INSERT INTO named VALUES ('z', '05', 1)";
    let (server, postgres) = start(data, &["wal_level=logical"]).await?;
    let admin = postgres.connect(Role::Superuser).await?;
    rows(&admin, "CREATE PUBLICATION everything FOR ALL TABLES").await?;
    let mirror = Job::mirror(server.port, &postgres)?;
    mirror.says("applying").await?;
    // An earlier release has created `older`.
    rows(&admin, "ALTER TABLE shop.older REPLICA IDENTITY DEFAULT; CREATE PUBLICATION one FOR TABLE shop.named").await?;
    server
        .run(
            "USE shop; CREATE TABLE later LIKE keyless; ALTER TABLE unkeyed DROP PRIMARY KEY; \
             ALTER TABLE named MODIFY n INT, DROP old, ADD added INT NOT NULL DEFAULT (1 + 1), ADD KEY (n)",
        )
        .await?;
    has(&postgres, "SELECT n, added FROM shop.named", &["5|2"])
        .await
        .with_context(|| mirror.said())?;
    for table in tables {
        let query = format!("SELECT k, n FROM shop.{table} ORDER BY k");
        let insert = format!("INSERT INTO shop.{table} (k, n) VALUES ('a', 1), ('b', 1)");
        let change =
            format!("UPDATE shop.{table} SET n = 2; DELETE FROM shop.{table} WHERE k = 'b'");
        for write in [insert, change] {
            server.run(&write).await?;
            let selected = server.rows(&query).await?;
            let selected: Vec<&str> = selected.iter().map(String::as_str).collect();
            has(&postgres, &query, &selected).await.with_context(|| mirror.said())?;
        }
    }
    expect(&admin, "SELECT tablename FROM pg_publication_tables WHERE pubname = 'one'", &["named"])
        .await?;
    let config = mirror.state()?.join("plimsoll.toml").display().to_string();
    plimsoll(&["verify", "--config", &config]).await.map(drop)
}

/// A trigger raises the error of a full disk, and counts the attempts.
async fn a_lasting_error_is_shown_and_retried_with_backoff(_: Flavor) -> Result<()> {
    let (server, postgres) = start("CREATE TABLE t (id INT PRIMARY KEY)", &[]).await?;
    let mirror = Job::mirror(server.port, &postgres)?;
    mirror.says("applying").await?;
    let owner = postgres.connect(Role::Owner).await?;
    let full = "CREATE SEQUENCE shop.attempts; CREATE FUNCTION shop.refuse() RETURNS trigger LANGUAGE plpgsql AS \
        $$BEGIN PERFORM nextval('shop.attempts'); RAISE disk_full USING MESSAGE = 'No space left on device'; END$$; \
        CREATE TRIGGER refuse BEFORE INSERT ON shop.t EXECUTE FUNCTION shop.refuse()";
    rows(&owner, full).await?;
    let began = Instant::now();
    server.run("INSERT INTO shop.t VALUES (1)").await?;
    mirror.says("No space left on device (PLM560)").await?;
    let mut missed = Vec::new();
    wait::until("it is repeated", SOON, async || {
        let target = status(&mirror).await?;
        missed.extend((!target["alarms"].to_string().contains("No space left")).then_some(target));
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        ensure!(mirror.said().contains("s now: cannot insert rows of shop.t"), "{}", mirror.said());
        Ok(())
    })
    .await?;
    ensure!(missed.is_empty(), "the status lacked the error: {missed:?}");
    let attempts: u64 =
        rows(&owner, "SELECT last_value FROM shop.attempts").await?.concat().parse()?;
    // The pause doubles seven times, and is then at least 2.5 s. A slow machine makes fewer attempts.
    ensure!(
        attempts <= 9 + began.elapsed().as_secs() / 2,
        "{attempts} attempts in {:?}",
        began.elapsed()
    );
    let said = mirror.said();
    let (_, since) = said.split_once("No space left").context("not said")?;
    ensure!(!since.contains("applying") && !since.contains("is over"), "{said}");

    rows(&owner, "DROP TRIGGER refuse ON shop.t").await?;
    has(&postgres, "SELECT id FROM shop.t", &["1"]).await?;
    mirror.says("PLM560 is over").await
}

/// Each snapshot fails at the table that the source cannot read, after the MyISAM tables have arrived.
async fn a_copy_that_keeps_failing_counts_each_table_once(_: Flavor) -> Result<()> {
    let data = "CREATE TABLE a (id INT PRIMARY KEY) ENGINE=MyISAM; INSERT INTO a VALUES (1); CREATE TABLE b LIKE a; \
                CREATE TABLE z (id INT PRIMARY KEY); ALTER TABLE z DISCARD TABLESPACE";
    let (server, postgres) = start(data, &[]).await?;
    let mirror = Job::mirror(server.port, &postgres)?;
    mirror.says("warning: ").await?;
    // Three more rounds fail, and then the status has time to show one.
    let slow = "CREATE SEQUENCE public.created; GRANT ALL ON public.created TO PUBLIC; \
        CREATE FUNCTION public.slow() RETURNS event_trigger LANGUAGE plpgsql AS \
        $$BEGIN IF nextval('public.created') > 6 THEN PERFORM pg_sleep(600); END IF; END$$; \
        CREATE EVENT TRIGGER slow ON ddl_command_start WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION public.slow()";
    let admin = postgres.connect(Role::Superuser).await?;
    rows(&admin, slow).await?;
    let total = wait::until("a round is held up", SOON, async || {
        expect(&admin, "SELECT last_value FROM public.created", &["7"]).await?;
        let total = status(&mirror).await?["seeding"]["tables_total"].as_u64();
        total.filter(|total| *total > 0).context("no copy runs")
    });
    let total = total.await.with_context(|| mirror.said())?;
    ensure!(total == 3, "{total} tables: {}", mirror.said());
    Ok(())
}
