//! Transfers, cascades and DDL while `tail` is killed, and its destination, source or agent fails.

use std::time::{Duration, Instant};

use rdkafka::types::RDKafkaRespErr as Error;

use super::super::job::Job;
use super::super::masks;
use super::super::server::{Kind, Server};
use super::broker::{BROKERS, Kafka, PARTITIONS, topic};
use super::copy::{becomes, query};
use super::receiver::Receiver;
use crate::support::operator::{self, SOON};
use crate::support::playground;
use crate::support::random::{Choices, Deck};
use crate::support::{
    Flavor, Playground, Result, Signal, TEST_MAX, ensure, environment, in_turn, sql, wait,
};

/// A snapshot can continue only within the first. The second is read again from its start.
const ACCOUNT_TABLES: [&str; 2] = ["account", "named"];
/// An account has a card with its number. That has payments, which outlive it, and charges, which have receipts.
const TABLES: [&str; 7] = ["account", "named", "card", "payment", "charge", "receipt", "memo"];
const ACCOUNTS: u64 = 40;
const CREATE: &str = "CREATE DATABASE shop; CREATE TABLE shop.account (id INT PRIMARY KEY, v INT); \
    CREATE TABLE shop.named (id VARCHAR(20) PRIMARY KEY, v INT); \
    INSERT INTO shop.account SELECT seq, 100 FROM shop.seq_0_to_39; \
    INSERT INTO shop.named SELECT seq, 100 FROM shop.seq_0_to_39; \
    CREATE TABLE shop.card (id INT PRIMARY KEY, v INT, FOREIGN KEY (id) REFERENCES account (id) ON DELETE CASCADE ON UPDATE CASCADE); \
    CREATE TABLE shop.payment (id INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES card (id) ON DELETE SET NULL ON UPDATE CASCADE); \
    CREATE TABLE shop.charge (id INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES card (id) ON DELETE CASCADE ON UPDATE SET NULL); \
    CREATE TABLE shop.receipt (id INT PRIMARY KEY, v INT, CONSTRAINT charged FOREIGN KEY (v) REFERENCES charge (id) ON DELETE CASCADE); \
    CREATE TABLE shop.memo (id INT PRIMARY KEY, v VARCHAR(20), FOREIGN KEY (v) REFERENCES named (id) ON DELETE CASCADE ON UPDATE CASCADE); \
    INSERT INTO shop.card SELECT id, 0 FROM shop.account; INSERT INTO shop.payment SELECT id, id FROM shop.card; \
    INSERT INTO shop.charge SELECT id, id FROM shop.card; INSERT INTO shop.receipt SELECT id, id FROM shop.card; \
    INSERT INTO shop.memo SELECT id, id FROM shop.named";
/// None of it changes rows.
const DDL: [&str; 5] = [
    "ALTER TABLE shop.payment ADD IF NOT EXISTS fee INT DEFAULT 7 FIRST",
    "ALTER TABLE shop.payment DROP IF EXISTS fee",
    "ALTER TABLE shop.card ADD IF NOT EXISTS brand VARCHAR(9) DEFAULT 'none' AFTER id",
    "ALTER TABLE shop.card DROP IF EXISTS brand",
    "ALTER TABLE shop.receipt DROP FOREIGN KEY charged; \
     ALTER TABLE shop.receipt ADD CONSTRAINT charged FOREIGN KEY (v) REFERENCES charge (id) ON DELETE CASCADE",
];
/// A client with these notices sooner that a broker is back.
const EAGER: &str = "reconnect.backoff.max.ms=200\nretry.backoff.max.ms=200\ntopic.metadata.refresh.interval.ms=1000\n\
                     socket.connection.setup.timeout.ms=1000\nsocket.timeout.ms=3000";

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    /// The destinations are down, and `tail` is killed with messages in flight.
    DownAndKill,
    Down,
    Errors,
    LeaderMoves,
    SourceRestarts,
}

#[test]
fn copies_equal_select_after_faults() {
    let seed = environment::number("PLIMSOLL_TEST_SEED").unwrap_or(1);
    in_turn("mariadb", TEST_MAX, Box::pin(run(Choices::from_seed(seed), 6, ["debezium", "json"])));
}

#[test]
fn copies_equal_select_after_a_hundred_faults_long() {
    in_turn(
        "mariadb",
        2 * TEST_MAX,
        Box::pin(run(Choices::new("destinations"), 100, ["json", "debezium"])),
    );
}

#[test]
fn a_cluster_delivers_across_the_loss_of_its_source() {
    in_turn("mariadb", TEST_MAX, Box::pin(cluster()));
}

/// Transfers, and accounts that are opened, closed and renumbered.
fn transfers(choices: &mut Choices) -> String {
    let one = |_| {
        let (table, amount) = (choices.one_of(&ACCOUNT_TABLES), choices.pick(1..50));
        let [from, to] = [(); 2].map(|()| choices.pick(0..ACCOUNTS));
        match choices.pick(0..9) {
            0 => format!("DELETE FROM shop.{table} WHERE id = '{from}'"),
            1 => format!("REPLACE INTO shop.{table} VALUES ('{from}', {amount})"),
            2 => format!(
                "UPDATE shop.{table} a LEFT JOIN shop.{table} b ON b.id = '{to}' SET a.id = '{to}' \
                 WHERE a.id = '{from}' AND b.id IS NULL"
            ),
            3 | 4 => format!(
                "BEGIN; INSERT IGNORE INTO shop.account VALUES ({from}, {amount}); \
                 INSERT IGNORE INTO shop.card (id, v) VALUES ({from}, {amount}); \
                 REPLACE INTO shop.payment (id, v) VALUES ({to}, {from}); REPLACE INTO shop.charge VALUES ({to}, {from}); \
                 REPLACE INTO shop.receipt VALUES ({amount}, {to}); \
                 INSERT IGNORE INTO shop.memo VALUES ({amount}, '{to}'); COMMIT"
            ),
            5 if amount % 2 == 0 => choices.one_of(&DDL).to_owned(),
            _ => format!(
                "BEGIN; UPDATE shop.{table} SET v = v - {amount} WHERE id = '{from}'; \
                 UPDATE shop.{table} SET v = v + {amount} WHERE id = '{to}'; COMMIT"
            ),
        }
    };
    (0..12).map(one).collect::<Vec<_>>().join("; ")
}

struct Destinations {
    kafka: Kafka,
    receiver: Receiver,
    /// To Kafka, and to the receiver.
    tails: [Job; 2],
}

impl Destinations {
    async fn restart(&mut self, server: &Server, statements: &str) -> Result<()> {
        for tail in &mut self.tails {
            tail.stop(Signal::Kill).await?;
        }
        server.run(statements).await?;
        self.tails.iter_mut().try_for_each(Job::start)
    }

    fn recover(&self) -> Result<()> {
        self.kafka.cluster.broker_up(-1)?;
        self.receiver.answer("200")
    }

    async fn equal(&self, server: &Server) -> Result<()> {
        for table in TABLES {
            let selected = server.rows(&query(table)).await?;
            becomes(selected.clone(), &self.tails[0], || self.kafka.compacted(table)).await?;
            becomes(selected, &self.tails[1], || self.receiver.copy(table)).await?;
        }
        Ok(())
    }
}

/// The destinations have rows of a snapshot without its checkpoint, and these rows are deleted before it resumes.
async fn interrupt_snapshots(server: &Server, formats: [&str; 2]) -> Result<Destinations> {
    let (kafka, receiver) = (Kafka::start(&TABLES)?, Receiver::start(false).await?);
    for table in TABLES {
        kafka.cluster.partition_leader(&topic(table), 0, None)?;
    }
    // The last row is in a batch of its own.
    server
        .run(
            "ALTER TABLE shop.named ADD pad LONGTEXT INVISIBLE; \
                INSERT INTO shop.named (id, v, pad) VALUES ('last', 0, REPEAT('x', 990000))",
        )
        .await?;
    receiver.answer("until xxxxxxxx")?;
    let start = |format: &str, to: &str| {
        Job::tail("reader", server.port, &format!("--snapshot --format {format} {to}"))
    };
    let settings = receiver.file("kafka.properties");
    std::fs::write(&settings, EAGER)?;
    let tails = [
        start(formats[0], &format!("--to {} --kafka-config {}", kafka.url(), settings.display()))?,
        start(formats[1], &receiver.options())?,
    ];
    let mut all = Destinations { kafka, receiver, tails };
    wait::until("both have a part of the snapshot", SOON, async || {
        let counts = [all.kafka.compacted("named")?.len(), all.receiver.copy("named")?.len()];
        ensure!(
            !counts.contains(&0),
            "{counts:?}: {} {}",
            all.tails[0].said(),
            all.tails[1].said()
        );
        Ok(())
    })
    .await?;
    let changes = "DELETE FROM shop.account WHERE id % 2; UPDATE shop.account SET id = id + 1 WHERE id < 20; \
                   DELETE FROM shop.named WHERE id <> '7'";
    all.restart(server, changes).await?;
    for table in TABLES {
        all.kafka.cluster.partition_leader(&topic(table), 0, Some(1))?;
    }
    all.recover()?;
    all.equal(server).await?;
    Ok(all)
}

/// `formats` are those for Kafka and for the webhook.
async fn run(mut choices: Choices, rounds: usize, formats: [&str; 2]) -> Result<()> {
    use Fault::*;
    let began = Instant::now();
    let mut server = Server::start(Kind::Mariadb, 1, "sync_binlog=1").await?;
    server.run(CREATE).await?;
    let mut all = Box::pin(interrupt_snapshots(&server, formats)).await?;
    server.run("INSERT IGNORE INTO shop.named SELECT seq, 100 FROM shop.seq_0_to_39").await?;
    let mut faults = Deck::new(&[Kill, DownAndKill, Down, Errors, LeaderMoves, SourceRestarts]);
    for round in 0..rounds {
        let (fault, broker) =
            (faults.draw(&mut choices), 1 + choices.index(BROKERS as usize) as i32);
        println!("round {round}, after {:.1?}: {fault:?}", began.elapsed());
        match fault {
            Down | DownAndKill => {
                all.kafka.cluster.broker_down(choices.one_of(&[broker, -1]))?;
                all.receiver.answer(choices.one_of(&["stall", "503"]))?;
            }
            Errors => {
                all.kafka.answer(&[
                    Error::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS,
                    Error::RD_KAFKA_RESP_ERR__TRANSPORT,
                ]);
                all.receiver.answer("500")?;
            }
            LeaderMoves => {
                let partition = choices.index(PARTITIONS as usize) as i32;
                all.kafka.cluster.partition_leader(
                    &topic(choices.one_of(&TABLES)),
                    partition,
                    Some(broker),
                )?;
            }
            Kill | SourceRestarts => {}
        }
        server.run(&transfers(&mut choices)).await?;
        // Long enough for a position to be stored, also a wrong one.
        tokio::time::sleep(Duration::from_millis(choices.pick(0..700))).await;
        match fault {
            Kill | DownAndKill => all.restart(&server, &transfers(&mut choices)).await?,
            SourceRestarts => server.restart().await?,
            _ => {}
        }
        all.recover()?;
        server.run(&transfers(&mut choices)).await?;
        all.equal(&server).await?;
    }
    Ok(())
}

/// In the snapshot, in changes, and in the rows that `SET NULL` updates.
async fn hashes_pass_the_index(
    server: &playground::Server,
    kafka: &Kafka,
    tail: &Job,
) -> Result<()> {
    sql::run(server, &["DELETE FROM shop.card"]).await?;
    becomes(sql::rows(server, &query("payment")).await?, tail, || kafka.compacted("payment"))
        .await?;
    let hash: Vec<String> =
        sql::rows(server, &format!("SELECT {}", masks::hmac(masks::KEY, "'s3cret'"))).await?;
    for message in kafka.messages("payment")? {
        let after = &message["value"]["after"];
        let is_hashed = after.is_null() || after["card"] == hash[0];
        ensure!(is_hashed && !message.to_string().contains("s3cret"), "{message}");
    }
    Ok(())
}

async fn cluster() -> Result<()> {
    let (play, kafka) =
        (Playground::start_with_witness(Flavor::Mariadb, &[]).await?, Kafka::start(&TABLES)?);
    let (first, second, mut choices) = (play.source()?, play.server("s2")?, Choices::from_seed(1));
    let run = async |server: &playground::Server, statements: &str| {
        sql::run(server, &statements.split(';').collect::<Vec<_>>()).await
    };
    run(&first, CREATE).await?;
    let line = format!(
        "tail --agent {},{} --snapshot --to {}",
        first.agent.http,
        second.agent.http,
        kafka.url()
    );
    Job::new(&line)?.fails_with("needs --consumer").await?;
    run(&first, "ALTER TABLE shop.payment ADD card CHAR(9) DEFAULT 's3cret'").await?;
    let options = "--consumer kafka --format debezium --hash-columns shop.payment.card";
    let tail = masks::start(&format!("{line} {options}"))?;
    let equal = async |server: &playground::Server| {
        for table in TABLES {
            becomes(sql::rows(server, &query(table)).await?, &tail, || kafka.compacted(table))
                .await?;
        }
        anyhow::Ok(())
    };
    equal(&first).await?;
    kafka.cluster.broker_down(-1)?;
    run(&first, &transfers(&mut choices)).await?;
    operator::switchover(&play, "s2").await?;
    operator::stop(&play, &["s1-agent"], Signal::Kill).await?;
    run(&second, &transfers(&mut choices)).await?;
    kafka.cluster.broker_up(-1)?;
    equal(&second).await?;
    hashes_pass_the_index(&second, &kafka, &tail).await?;
    drop(tail);
    let mut look = Job::new(&format!("tail --agent {} --consumer kafka", second.agent.http))?;
    look.fails_with("PLM725").await?;
    operator::start(&play, &["s1-agent"]).await?;
    play.end().await
}
