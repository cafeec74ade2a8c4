//! A PostgreSQL replica in its cluster: routing by token, status, and all that it must not be taken for.

use serde_json::{Value, json};

use crate::support::operator::{self, SOON, subcommand};
use crate::support::{Context, Flavor, Playground, Result, Signal, ensure, http, run, sql, wait};

const SCHEMA: [&str; 2] = ["CREATE DATABASE shop", "CREATE TABLE shop.orders (id INT PRIMARY KEY)"];

#[test]
fn tokens_are_routed_by_engine_through_a_failover() {
    run(Flavor::Mysql, async |flavor| {
        let arguments = ["--replicas", "1", "--promote", "auto"];
        let play = Playground::start_with_postgres(flavor, &arguments).await?;
        let (source, replica) = (play.source()?, play.replicas()?.remove(0));
        sql::run(&source, &SCHEMA).await?;
        let token = write_and_read(&play, &source.name, 1).await?;
        for engine in ["", "&engine=mysql"] {
            // Successive answers rotate among all that qualify.
            for _ in 0..2 {
                let route = route(&play, &token, engine).await?;
                ensure!(
                    route
                        == json!({"name": replica.name, "host": replica.host, "port": replica.port})
                );
            }
        }
        refused(&play, &token, "&engine=oracle", 400, "engine=postgresql").await?;
        is_shown(&play).await?;
        commands_are_refused_by_name(&play).await?;

        operator::promotable(&play, &replica.name).await?;
        operator::stop(&play, &[&source.name, &format!("{}-agent", source.name)], Signal::Kill)
            .await?;
        ensure!(operator::protected(&play, &source.name).await? == replica.name);
        let token = write_and_read(&play, &replica.name, 2).await?;
        refused(&play, &token, "", 503, "no replica is up").await?;

        let rebuilt = subcommand(&play, &["member", "rebuild", "pg1", "--yes"]).await?;
        ensure!(rebuilt.contains("pg1 is replicating"), "{rebuilt}");
        ensure!(play.pg1().rows("SELECT id FROM shop.orders ORDER BY id").await? == ["1", "2"]);
        its_outage_holds_nobody_up(&play, &replica.name).await?;
        play.end().await
    });
}

/// Writes at `source`, and reads that where the coordinator says. Returns the token.
async fn write_and_read(play: &Playground, source: &str, id: u32) -> Result<String> {
    let (source, pg) = (play.server(source)?, play.postgres("pg1")?);
    sql::run(&source, &[&format!("INSERT INTO shop.orders VALUES ({id})")]).await?;
    let token = http::token(&source.agent.http).await?;
    let route = route(play, &token, "&engine=postgresql").await?;
    let expected = json!({"name": "pg1", "host": pg.host, "port": pg.port, "engine": "postgresql", "database": "app"});
    ensure!(route == expected, "{route}");
    ensure!(play.pg1().rows("SELECT max(id) FROM shop.orders").await? == [id.to_string()]);
    Ok(token)
}

async fn route(play: &Playground, token: &str, engine: &str) -> Result<Value> {
    let (at, path) = (play.coordinator()?, format!("/v1/replica?after={token}{engine}"));
    wait::until("a replica has the write", SOON, async || http::json(&at, &path).await).await
}

async fn refused(
    play: &Playground,
    token: &str,
    engine: &str,
    status: u16,
    words: &str,
) -> Result<()> {
    let answer =
        http::get(&play.coordinator()?, &format!("/v1/replica?after={token}{engine}")).await?;
    ensure!(answer.0 == status && answer.1.contains(words), "{answer:?}");
    Ok(())
}

fn pg1(status: &Value) -> &Value {
    let mut members = status["members"].as_array().into_iter().flatten();
    members.find(|member| member["name"] == "pg1").unwrap_or(&Value::Null)
}

async fn is_shown(play: &Playground) -> Result<()> {
    let status =
        operator::status(play, "no alarm is left", |now| now["alarms"] == json!([])).await?;
    let (member, port) = (pg1(&status), play.postgres("pg1")?.port);
    ensure!(
        member["engine"] == "postgresql" && status["members"][0]["engine"] == "mysql",
        "{status}"
    );
    ensure!(member["server"].is_null() && member["postgres"]["port"] == port, "{member}");
    ensure!(
        member["applied_lsn"].is_u64() && member["postgres"]["version"].is_string(),
        "{member}"
    );
    ensure!(member["standing"] == "counts" && member["promotable"] == false, "{member}");
    let table = subcommand(play, &["status"]).await?;
    ensure!(table.contains(&format!("postgres://127.0.0.1:{port}/app")), "{table}");
    ensure!(table.contains("never: PostgreSQL replica") && !table.contains("witness"), "{table}");
    let shown = subcommand(play, &["replica", "show", "pg1"]).await?;
    ensure!(shown.contains("pg1 (PostgreSQL)") && shown.contains("applied LSN"), "{shown}");
    let (_, metrics) = http::get(&play.coordinator()?, "/metrics").await?;
    ensure!(metrics.contains("plimsoll_member_postgres{member=\"pg1\"} 1"), "{metrics}");
    Ok(())
}

async fn commands_are_refused_by_name(play: &Playground) -> Result<()> {
    let other = format!("member rebuild {} --from pg1 --yes", play.replicas()?[0].name);
    for command in [
        "switchover --to pg1",
        "promote --force --yes --to pg1",
        "replica retry pg1",
        "replica skip pg1 --lsn 1 --reason none",
        "accept --replica pg1",
        "rejoin --replica pg1",
        "adopt --replica pg1 --at binlog.000001:4",
        other.as_str(),
    ] {
        let outcome = subcommand(play, &command.split(' ').collect::<Vec<_>>()).await;
        let error = outcome.err().context(command.to_owned())?.to_string();
        ensure!(error.contains("a PostgreSQL replica"), "{error}");
    }
    Ok(())
}

/// Only `source` and the log of pg1 are left, so each COMMIT needs that log.
async fn its_outage_holds_nobody_up(play: &Playground, source: &str) -> Result<()> {
    play.signal("pg1", Signal::Kill).await?;
    let source = play.server(source)?;
    sql::run(&source, &["INSERT INTO shop.orders VALUES (3)"]).await?;
    let status = operator::alarm(play, "PLM560", "pg1").await?;
    ensure!(status["healthy"] == true && status["protection"] == "protected", "{status}");
    let token = http::token(&source.agent.http).await?;
    refused(play, &token, "&engine=postgresql", 503, "no PostgreSQL replica").await?;
    let (_, throttle) = http::get(&play.coordinator()?, "/v1/throttle?max_lag=1h").await?;
    ensure!(!throttle.contains("pg1"), "{throttle}");
    Ok(())
}

#[test]
fn it_does_not_count_for_ack_applied() {
    run(Flavor::Mariadb, async |flavor| {
        let play =
            Playground::start_with_postgres(flavor, &["--replicas", "1", "--ack", "applied"])
                .await?;
        let (source, replica) = (play.source()?, play.replicas()?.remove(0));
        sql::run(&source, &SCHEMA).await?;
        play.pg1().caught_up().await?;
        play.signal(&replica.name, Signal::Kill).await?;
        let waiting = source.clone();
        let insert = tokio::spawn(async move {
            sql::run(&waiting, &["INSERT INTO shop.orders VALUES (1)"]).await
        });
        wait::until("PostgreSQL has the row", SOON, async || {
            ensure!(play.pg1().rows("SELECT id FROM shop.orders").await? == ["1"], "not yet");
            Ok(())
        })
        .await?;
        let waits = |now: &Value| {
            now["waiting_for"].as_array().is_some_and(|all| all.contains(&json!(replica.name)))
        };
        operator::status(&play, "the COMMIT waits for the MariaDB replica", waits).await?;
        ensure!(!insert.is_finished(), "PostgreSQL has released the COMMIT");
        play.restart(&replica.name).await?;
        insert.await??;
        play.end().await
    });
}
