//! `mirror` applies from its source's log, and its target is a member to the other subcommands.

use serde_json::Value;

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::operator::plimsoll;
use crate::support::postgres::{Role, Standalone};
use crate::support::{Context, Flavor, Result, ensure, on_one_flavor};

on_one_flavor!(mariadb, Mariadb, a_target_without_a_log_is_verified_and_detached large_values_arrive_whole);

async fn a_target_without_a_log_is_verified_and_detached(_: Flavor) -> Result<()> {
    let source = Server::start(Kind::Mariadb, 1, "");
    let (server, postgres) = tokio::try_join!(source, Standalone::start(&[]))?;
    server.run("CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY)").await?;
    let mirror = Job::mirror(server.port, &postgres)?;
    mirror.says("applying").await?;
    server.run("INSERT INTO shop.t VALUES (1)").await?;
    has(&postgres, "SELECT id FROM shop.t", &["1"]).await.with_context(|| mirror.said())?;
    let state = mirror.state()?;
    ensure!(!state.join("target/agent/log").exists(), "the target has a log");

    let config = state.join("plimsoll.toml").display().to_string();
    let status = plimsoll(&["status", "--json", "--config", &config]).await?;
    let status: Value = serde_json::from_str(&status)?;
    let target = &status["members"][1];
    ensure!(target["name"] == "target" && target["serving"] == true, "{status}");
    ensure!(!status["alarms"].to_string().contains("target"), "{status}");
    plimsoll(&["verify", "--config", &config]).await?;
    plimsoll(&["member", "rebuild", "target", "--yes", "--config", &config]).await?;
    let file = mirror.path("left.sql").display().to_string();
    let said =
        plimsoll(&["detach", "target", "--yes", "--config", &config, "--sql-file", &file]).await?;
    ensure!(said.contains("is detached") && said.contains("stop `plimsoll mirror`"), "{said}");
    Ok(())
}

/// In the copy and in the log, beside small rows, with and without a key. Pieces end inside the characters.
async fn large_values_arrive_whole(_: Flavor) -> Result<()> {
    let source = Server::start(Kind::Mariadb, 1, "max_allowed_packet=64M");
    let (server, postgres) = tokio::try_join!(source, Standalone::start(&[]))?;
    let large = |id: u8| {
        let bytes = format!("REPEAT(CONCAT(x'005c', SHA1({id})), 110000)");
        format!("({id}, {bytes}, REPEAT(_utf8mb4 x'e282ac095c', 900000 + {id}))")
    };
    server.run("CREATE DATABASE shop CHARACTER SET utf8mb4").await?;
    let tables = [("keyed", "PRIMARY KEY"), ("keyless", "")];
    for (table, key) in tables {
        let create = format!("CREATE TABLE shop.{table} (id INT {key}, b LONGBLOB, s LONGTEXT)");
        server.run(&format!("{create}; INSERT INTO shop.{table} VALUES {}", large(1))).await?;
    }
    let mirror = Job::mirror(server.port, &postgres)?;
    mirror.says("applying").await?;
    let files =
        "SELECT pg_relation_filenode('shop.keyed') || ' ' || pg_relation_filenode('shop.keyless')";
    let client = postgres.connect(Role::Superuser).await?;
    let copied: String = client.query_one(files, &[]).await?.try_get(0)?;
    for (table, _) in tables {
        let (two, four) = (large(2), large(4));
        server
            .run(&format!(
                "INSERT INTO shop.{table} VALUES (0, 'a', NULL), (3, NULL, 'c'), {two}, {four}; \
                 UPDATE shop.{table} SET s = CONCAT(s, '.') WHERE id > 1; DELETE FROM shop.{table} WHERE id = 4"
            ))
            .await?;
        let query =
            format!("SELECT concat_ws(' ', id, md5(b), md5(s)) FROM shop.{table} ORDER BY id");
        let expected = server.rows(&query).await?;
        let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
        has(&postgres, &query, &expected).await.with_context(|| mirror.said())?;
    }
    has(&postgres, files, &[&copied]).await.context("a table was copied again")
}
