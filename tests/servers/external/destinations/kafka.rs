//! The messages in Kafka, and the ways on after each stop.

use std::fs;

use rdkafka::types::RDKafkaRespErr as Error;
use serde_json::Value;

use super::super::job::Job;
use super::super::server::{Kind, Server};
use super::broker::Kafka;
use super::copy::{advice, becomes, query};
use crate::support::environment::server_directory;
use crate::support::operator::SOON;
use crate::support::{Result, Signal, TEST_MAX, ensure, in_turn, wait};

const TABLES: &str = "CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, v LONGTEXT); \
                      INSERT INTO shop.t SELECT seq, 'a' FROM shop.seq_1_to_30";

#[test]
fn rows_reach_their_topics_and_a_refusal_skips_nothing() {
    in_turn("mariadb", TEST_MAX, Box::pin(messages_and_refusals()));
}

#[test]
fn no_topic_keeps_rows_that_the_binlog_does_not_delete() {
    in_turn("mariadb", TEST_MAX, Box::pin(unlogged()));
}

async fn equals(server: &Server, kafka: &Kafka, tail: &Job, table: &str) -> Result<()> {
    becomes(server.rows(&query(table)).await?, tail, || kafka.compacted(&table.replace('é', "_")))
        .await
}

/// The `op` of each message with this key, or `-` for a tombstone.
fn history(kafka: &Kafka, id: u64) -> Result<String> {
    let messages = kafka.messages("t")?;
    let own = messages.iter().filter(|message| message["key"] == format!(r#"{{"id":{id}}}"#));
    Ok(own
        .map(|message| message["value"]["op"].as_str().unwrap_or("-"))
        .collect::<Vec<_>>()
        .join(" "))
}

/// It waits, since a copy can be equal before the reader has the messages of a row that is gone again.
async fn histories(kafka: &Kafka, ids: [u64; 3], expected: [&str; 3]) -> Result<()> {
    wait::until("the keys have their messages", SOON, async || {
        let found = ids.iter().map(|id| history(kafka, *id)).collect::<Result<Vec<_>>>()?;
        ensure!(found == expected, "{found:?}");
        Ok(())
    })
    .await
}

async fn messages_and_refusals() -> Result<()> {
    let (kafka, server) =
        (Kafka::start(&["t", "caf_", "keyless"])?, Server::start(Kind::Mariadb, 1, "").await?);
    server.run(TABLES).await?;
    let mut tail = Job::tail("reader", server.port, &format!("--snapshot --to {}", kafka.url()))?;
    let command = tail.arguments.clone();
    equals(&server, &kafka, &tail, "t").await?;

    kafka.cluster.broker_down(-1)?;
    server.run("CREATE TABLE shop.café (id VARCHAR(9) PRIMARY KEY, v INT); CREATE TABLE shop.keyless (v INT); \
                INSERT INTO shop.keyless VALUES (1); INSERT INTO shop.café VALUES ('é\"', 1); \
                UPDATE shop.t SET v = 'b' WHERE id < 9; UPDATE shop.t SET id = 100 WHERE id = 1; \
                DELETE FROM shop.t WHERE id = 2").await?;
    tail.says("waiting for kafka://").await?;
    kafka.answer(&[
        Error::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS,
        Error::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION,
    ]);
    kafka.cluster.broker_up(-1)?;
    tail.says("keeps up again").await?;
    for table in ["t", "café"] {
        equals(&server, &kafka, &tail, table).await?;
    }
    let deleted = "insert update delete -";
    histories(&kafka, [1, 2, 100], [deleted, deleted, "insert"]).await?;
    wait::until("the row without a key", SOON, async || {
        let all = kafka.messages("keyless")?;
        ensure!(matches!(&all[..], [one] if one["key"] == Value::Null && one["value"]["after"]["v"] == 1), "{all:?}");
        Ok(())
    })
    .await?;

    kafka.answer(&[Error::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED]);
    server.run("INSERT INTO shop.t VALUES (200, 'a')").await?;
    tail.fails_with(r#"refused the row {"id":200} of shop.t: TopicAuthorizationFailed"#).await?;
    ensure!(tail.said().contains("PLM727"), "{}", tail.said());
    let other = kafka.url() + "2";
    for look in
        ["--snapshot", &format!("--to {other}"), &format!("--format debezium --to {}", kafka.url())]
    {
        tail.restart_with(&command[..3], look)?;
        tail.fails_with("belongs to --format json --to kafka://").await?;
    }

    server.run("INSERT INTO shop.t VALUES (300, REPEAT('x', 1100000)); UPDATE shop.t SET id = 301 WHERE id = 3; \
                DELETE FROM shop.t WHERE id = 300").await?;
    tail.arguments.clone_from(&command);
    tail.start()?;
    tail.fails_with(r#"refused the row {"id":300} of shop.t: MessageSizeTooLarge"#).await?;
    let home = server_directory()?;
    let file = home.path().join("client.properties");
    fs::write(&file, "\u{feff}# Saved on Windows\r\nacks = all\r\nmax.request.size: 2000000\r\n")?;
    tail.restart_with(&command, &format!("--kafka-config {}", file.display()))?;
    equals(&server, &kafka, &tail, "t").await?;
    histories(&kafka, [200, 300, 301], ["insert", "insert delete -", "insert"]).await?;
    tail.stop(Signal::Kill).await?;

    // A run with --until ends only when its messages are confirmed.
    kafka.cluster.broker_down(-1)?;
    server.run("INSERT INTO shop.t VALUES (400, 'a')").await?;
    tail.arguments.push("--until=now".to_owned());
    tail.start()?;
    tail.says("waiting for kafka://").await?;
    tail.running()?;
    kafka.cluster.broker_up(-1)?;
    tail.succeeds().await?;
    equals(&server, &kafka, &tail, "t").await?;
    server.only_read()
}

async fn unlogged() -> Result<()> {
    let (kafka, server) = (Kafka::start(&["t"])?, Server::start(Kind::Mariadb, 1, "").await?);
    let child = "CREATE TABLE shop.child (id INT, FOREIGN KEY (id) REFERENCES shop.t (id) ON DELETE CASCADE)";
    server.run(&format!("{TABLES}; {child}; CREATE TABLE shop.`a b` (id INT PRIMARY KEY)")).await?;
    let mut tail = Job::tail("reader", server.port, &format!("--to {} --snapshot", kafka.url()))?;
    let (command, without_snapshot) = (tail.arguments.clone(), tail.arguments[..5].to_vec());
    tail.fails_with("change rows of shop.child that the server does not log").await?;
    tail.restart_with(&command, "--report-statements")?;
    tail.fails_with("does not take --report-statements").await?;
    tail.restart_with(&command, "--exclude-tables shop.child --change-filters --until now")?;
    tail.succeeds().await?;
    server.run("DROP TABLE shop.child").await?;
    tail.restart_with(&command, "--exclude-tables shop.child --until now")?;
    tail.succeeds().await?;
    tail.arguments = [&command[..], &["--change-filters".to_owned()]].concat();
    let options = format!("--to {} --snapshot --exclude-columns shop.t.id", kafka.url());
    Job::tail("reader", server.port, &options)?.fails_with("part of its messages' key").await?;
    tail.start()?;
    equals(&server, &kafka, &tail, "t").await?;

    // The first two statements change no row.
    server.run("DROP TABLE IF EXISTS shop.absent; ALTER TABLE shop.t ADD w INT; DELETE FROM shop.t WHERE id < 9; \
                CREATE TABLE shop.a_b (id INT PRIMARY KEY)").await?;
    tail.fails_with("would share a topic").await?;
    equals(&server, &kafka, &tail, "t").await?;
    tail.restart_with(&command, "--tables shop.t --change-filters")?;

    server.run("DELETE FROM shop.t WHERE id < 20").await?;
    let before = server.rows(&query("t")).await?;
    server.run("TRUNCATE shop.t; INSERT INTO shop.t (id, v) VALUES (77, 'new')").await?;
    tail.fails_with("keys of shop.t without row events").await?;
    becomes(before, &tail, || kafka.compacted("t")).await?;
    // The mock cluster cannot empty a topic, so another one takes its place.
    let (emptied, remedy) = (Kafka::start(&["t"])?, advice(&tail, "--from"));
    let mut command = without_snapshot;
    command[4] = emptied.url();
    tail.restart_with(&command, &format!("--tables shop.t --change-filters {remedy}"))?;
    equals(&server, &emptied, &tail, "t").await?;

    // Its keys become strings.
    server.run("INSERT INTO shop.t (id, v) VALUES (78, 'a')").await?;
    equals(&server, &emptied, &tail, "t").await?;
    server
        .run("ALTER TABLE shop.t MODIFY id BIGINT; INSERT INTO shop.t (id, v) VALUES (79, 'a')")
        .await?;
    tail.fails_with("--allow-stale shop.t").await?;
    tail.restart_with(&command, "--tables shop.t --allow-stale shop.t")?;
    tail.says("the destination keeps the old ones").await?;
    equals(&server, &emptied, &tail, "t").await
}
