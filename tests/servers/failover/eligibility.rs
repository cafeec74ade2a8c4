//! Which replicas may be promoted and read from, and what status and verify say about them.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::{follows, succeeded};
use crate::support::operator::{self, has_findings, subcommand};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql,
    verify,
};

on_both_flavors! {
    #[long_on_mysql] unseeded_replicas_are_not_promoted,
    #[long] diverged_replicas_are_excluded_until_verified,
    #[long_on_mysql] locks_refuse_a_switchover,
}

const UNLOGGED: &str = "SET sql_log_bin = 0";
const DATA: [&str; 3] = [
    "CREATE DATABASE d",
    "CREATE TABLE d.t (id INT PRIMARY KEY, v INT)",
    "INSERT INTO d.t VALUES (1, 0), (2, 0), (3, 0), (4, 0)",
];

fn member<'a>(status: &'a Value, name: &str) -> &'a Value {
    let mut members = status["members"].as_array().into_iter().flatten();
    members.find(|member| member["name"] == name).unwrap_or(&Value::Null)
}

async fn refused(play: &Playground, arguments: &[&str], reason: &str) -> Result<()> {
    let said = subcommand(play, arguments)
        .await
        .err()
        .with_context(|| format!("{arguments:?} succeeded"))?;
    ensure!(said.to_string().contains(reason), "{reason:?} is not in: {said}");
    Ok(())
}

async fn serves_no_reads(play: &Playground, name: &str, source: &str) -> Result<()> {
    let token = http::token(&play.server(source)?.agent.http).await?;
    let agent = play.server(name)?.agent.http;
    for path in [&format!("/v1/wait?after={token}&timeout=100ms"), "/v1/role?is=replica"] {
        let answer = http::get(&agent, path).await?;
        ensure!(answer.0 == 503, "{path}: {answer:?}");
    }
    for _ in 0..2 {
        let answer = http::get(&play.coordinator()?, &format!("/v1/replica?after={token}")).await?;
        ensure!(!answer.1.contains(name), "{answer:?}");
    }
    Ok(())
}

async fn unseeded_replicas_are_not_promoted(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--bare", "--promote", "auto"]).await?;
    let (source, s2) = (play.server("s1")?, play.server("s2")?);
    let account = "CREATE USER shop IDENTIFIED BY 'shop'";
    sql::run(&source, &[&DATA[..], &[account]].concat()).await?;
    for name in ["coordinator-1", "s1-agent", "s2-agent", "s3-agent"] {
        play.restart(name).await?;
    }
    for name in ["s2", "s3"] {
        has_findings(&play, name, &["PLM530", "PLM534"]).await?;
    }
    operator::status(&play, "protected", |status| status["protection"] == "protected").await?;
    serves_no_reads(&play, "s2", "s1").await?;

    // A dump without the accounts is loaded into s2, with its binlog on.
    sql::run(&s2, &DATA).await?;
    let position = sql::binlog_end(&source, flavor).await?;
    subcommand(&play, &["adopt", "--replica", "s2", "--at", &position, "--no-verify"]).await?;
    has_findings(&play, "s2", &["PLM534", "PLM550"]).await?;
    serves_no_reads(&play, "s2", "s1").await?;
    subcommand(&play, &["verify", "--replica", "s2"]).await?;
    has_findings(&play, "s2", &["PLM534"]).await?;
    follows(&play, "s2").await?;

    play.signal("s1", Signal::Kill).await?;
    for name in ["s3-agent", "coordinator-1"] {
        play.signal(name, Signal::Kill).await?;
        play.restart(name).await?;
    }
    has_findings(&play, "s2", &["PLM534"]).await?;
    has_findings(&play, "s3", &["PLM530", "PLM534"]).await?;
    operator::status(&play, "nobody is promoted", |status| {
        status["source"] == "s1"
            && status["alarms"].to_string().contains("no replica can be promoted")
    })
    .await?;
    refused(&play, &["switchover", "--to", "s3"], "never seeded").await?;
    ensure!(!play.words("s1-agent").contains("PLM603"), "a killed agent is no protocol error");
    refused(&play, &["status"], "no: the replica lacks the source's account 'shop'@'%'").await?;
    sql::run(&s2, &[UNLOGGED, account]).await?;
    ensure!(succeeded(&play, "s1").await? == "s2", "only s2 has the data");
    refused(&play, &["accept", "--replica", "s2"], "not a replica").await?;
    ensure!(subcommand(&play, &["accept", "--replica", "s3"]).await?.contains("PLM530"));
    has_findings(&play, "s3", &[]).await?;
    play.end().await
}

async fn diverged_replicas_are_excluded_until_verified(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--routers", "1"]).await?;
    let (s1, s2, s3) = (play.server("s1")?, play.server("s2")?, play.server("s3")?);
    let config = play.dir().join("conf").join("s3-agent.toml");
    std::fs::write(&config, std::fs::read_to_string(&config)? + "replica_binlog = true\n")?;
    play.restart("s3-agent").await?;
    sql::run(&s1, &DATA).await?;
    shows_positions(&play, flavor).await?;
    operator::switchover(&play, "s2").await?;
    for replica in [&s1, &s3] {
        follows(&play, &replica.name).await?;
        sql::unprotect(replica, flavor).await?;
        sql::run(
            replica,
            &["FLUSH PRIVILEGES", "ANALYZE TABLE d.t", "FLUSH LOGS", "OPTIMIZE TABLE d.t"],
        )
        .await?;
        if flavor == Flavor::Mariadb {
            // The temporary table makes the server log it, as when a switchover interrupts such a transaction.
            let temporary = "CREATE TEMPORARY TABLE d.s ENGINE = MEMORY SELECT 1";
            sql::run(replica, &["BEGIN", "UPDATE d.t SET v = 9", temporary, "ROLLBACK"]).await?;
        }
    }
    verify::equal(&play).await.context("at an idle source that was just promoted")?;
    for name in ["s1-agent", "s3-agent"] {
        ensure!(!play.words(name).contains("excluded from"), "{}", play.words(name));
    }

    // One is written to while its agent is down.
    play.signal("s1-agent", Signal::Kill).await?;
    for replica in [&s1, &s3] {
        sql::run(replica, &["UPDATE d.t SET v = 7"]).await?;
    }
    play.restart("s1-agent").await?;
    has_findings(&play, "s3", &["PLM531"]).await?;
    let status = has_findings(&play, "s1", &["PLM531"]).await?;
    ensure!(status["alarms"].to_string().contains("PLM531"), "{status}");
    serves_no_reads(&play, "s1", "s2").await?;
    let router = play.router()?;
    let mut client =
        sql::open(sql::options(&router.host, router.port, &router.user, &router.password)).await?;
    for _ in 0..4 {
        ensure!(
            client.query_first("SELECT MAX(v) FROM d.t").await? == Some(0),
            "read at a replica"
        );
    }

    operator::status(&play, "s1 applies", |status| member(status, "s1")["applied_lsn"].is_u64())
        .await?;
    refused(&play, &["verify", "--chunk", "2"], "the list is cut short").await?;
    for replica in [&s1, &s3] {
        has_findings(&play, &replica.name, &["PLM531", "PLM532"]).await?;
        sql::run(replica, &[UNLOGGED, "UPDATE d.t SET v = 0"]).await?;
    }
    subcommand(&play, &["verify", "--table", "d.t"]).await?;
    has_findings(&play, "s1", &["PLM531"]).await?;
    subcommand(&play, &["verify", "--replica", "s3"]).await?;
    has_findings(&play, "s3", &[]).await?;
    verifies_under_load_in_observe_mode(&play).await?;
    has_findings(&play, "s1", &[]).await?;
    sql::run(&s2, &[UNLOGGED, "CREATE DATABASE unlogged"]).await?;
    has_findings(&play, "s1", &["PLM533"]).await?;
    play.end().await
}

async fn shows_positions(play: &Playground, flavor: Flavor) -> Result<()> {
    let source = play.source()?;
    let position = sql::binlog_end(&source, flavor).await?;
    let gtid = sql::gtids(&source, flavor).await?.replace(":1-", ":");
    operator::status(play, "all are at the source's position", |status| {
        let mut members = ["s1", "s2", "s3"].into_iter().map(|name| member(status, name));
        members.all(|member| member["position"] == position && member["gtid"] == gtid)
    })
    .await?;
    let text = subcommand(play, &["status"]).await?;
    ensure!(text.contains(&format!("{gtid}  {position}")), "{text}");
    Ok(())
}

async fn verifies_under_load_in_observe_mode(play: &Playground) -> Result<()> {
    subcommand(play, &["protect", "off"]).await?;
    operator::status(play, "observe mode", |status| {
        status["mode"] == "observe" && status["healthy"] == true
    })
    .await?;
    let stop = CancellationToken::new();
    let mut writers = tokio::task::JoinSet::new();
    for id in 1..=4 {
        let (mut conn, stop) = (sql::connect(&play.server("s2")?).await?, stop.clone());
        writers.spawn(async move {
            while !stop.is_cancelled() {
                conn.query_drop(format!("UPDATE d.t SET v = v + 1 WHERE id = {id}")).await?;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            conn.disconnect().await
        });
    }
    for _ in 0..3 {
        // s3 syncs its own binlog at each commit, and may not keep up.
        subcommand(play, &["verify", "--replica", "s1"]).await?;
    }
    stop.cancel();
    Ok(writers.join_all().await.into_iter().collect::<Result<(), _>>()?)
}

async fn locks_refuse_a_switchover(flavor: Flavor) -> Result<()> {
    // MySQL names the holder through its Performance Schema, which MariaDB has off by default.
    let (options, backup): (&[&str], _) = match flavor {
        Flavor::Mariadb => (&[], "BACKUP STAGE START; BACKUP STAGE BLOCK_DDL"),
        Flavor::Mysql => {
            (&["--server-option", "performance_schema=ON"], "LOCK INSTANCE FOR BACKUP")
        }
    };
    let play = Playground::start_with(flavor, options).await?;
    let (source, s2) = (play.source()?, play.server("s2")?);
    sql::run(&source, &DATA).await?;
    for name in ["s2", "s3"] {
        has_findings(&play, name, &[]).await?;
    }
    for (lock, writes) in [
        ("FLUSH TABLES WITH READ LOCK", &[][..]),
        (backup, &[]),
        ("LOCK TABLES d.t READ", &[]),
        ("BEGIN; SELECT * FROM d.t FOR UPDATE", &["UPDATE d.t SET v = 1"]),
        (
            "BEGIN; SELECT * FROM d.t",
            &["ALTER TABLE d.t ADD w INT", "CREATE DATABASE late", "CREATE USER late"],
        ),
    ] {
        compare::caught_up(&play).await?;
        let mut holder = sql::connect(&s2).await?;
        holder.query_drop(lock).await?;
        sql::run(&source, writes).await?;
        let certainty = if flavor == Flavor::Mysql { ", " } else { "" };
        let session = format!("{certainty}held by session {} ", holder.id());
        refused(&play, &["switchover", "--to", "s2"], &session).await.context(lock)?;
        operator::status(&play, lock, |status| {
            member(status, "s2")["blocked"].to_string().contains(&session)
        })
        .await?;
        let ranking = http::json(&play.coordinator()?, "/v1/successors").await?;
        ensure!(ranking[0]["member"] == "s3", "{lock}: {ranking}");
        holder.disconnect().await?;
    }
    ensure!(
        !play
            .words("s1-agent")
            .contains("the source is read-only, and all its transactions are acknowledged"),
        "the source was made read-only"
    );
    ensure!(!play.words("s2-agent").contains("excluded from"), "lag was taken for missing objects");

    let mut holder = sql::connect(&source).await?;
    holder.query_drop("FLUSH TABLES WITH READ LOCK").await?;
    let write = tokio::spawn(async move { sql::run(&source, &["UPDATE d.t SET v = 2"]).await });
    operator::status(&play, "waiting writes are unhealthy", |status| {
        status["healthy"] == false && status["alarms"][0].to_string().contains("backup lock")
    })
    .await?;
    holder.disconnect().await?;
    write.await??;
    operator::switchover(&play, "s2").await?;
    play.end().await
}
