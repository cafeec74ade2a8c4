//! `destinations`: one backlog delivered to Kafka and to a webhook, beside a pipe, Kafka's client alone, and Debezium.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::feed::{self, RATE};
use super::kafka::Broker;
use super::webhook::Receiver;
use super::{DEBEZIUM, PRIVILEGES, TAIL, create_account, debezium};
use crate::bench::Bench;
use crate::bench::load::sysbench::SCHEMA;
use crate::bench::postgres::stream::{self, Backlog};
use crate::bench::report::{Aim, Report};
use crate::cluster::{Cluster, Flavor};

const KAFKA: &str = "tail --to kafka://";
const WEBHOOK: &str = "tail --to http://";
const CLIENT: &str = "librdkafka, ready-made messages";

/// Measures.
///
/// # Errors
/// A side fails, or lacks changes.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    // The jars have no connector for MariaDB.
    let jars =
        (bench.flavor == Flavor::Mysql).then(xtask::servers::drivers::debezium).transpose()?;
    for run in 1..=bench.runs {
        println!("run {run} of {}", bench.runs);
        Box::pin(deliver(bench, jars.as_deref(), report)).await?;
    }
    // Only the lower of the two is an aim.
    let peers = [(CLIENT, 0.8), (TAIL, 0.5)];
    let lower = usize::from(0.5 * report.median(TAIL, RATE)? < 0.8 * report.median(CLIENT, RATE)?);
    for (at, (peer, share)) in peers.into_iter().enumerate() {
        report.compare(
            RATE,
            KAFKA,
            peer,
            if at == lower { Aim::AtLeast(share) } else { Aim::None },
        )?;
    }
    if jars.is_some() {
        report.compare(RATE, KAFKA, DEBEZIUM, Aim::AtLeast(10.0))?;
    }
    report.compare(RATE, WEBHOOK, TAIL, Aim::None)
}

async fn deliver(bench: Bench, jars: Option<&Path>, report: &mut Report) -> Result<()> {
    let options = [&bench.server_options()[..], &["--replicas", "0", "--bare"]].concat();
    let cluster = Cluster::start(bench.flavor, &options).await?;
    let source = cluster.source()?;
    report.server_version(Cluster::text(&source, "SELECT VERSION()").await?);
    stream::create_tables(bench, &source).await?;
    feed::create_table(&source).await?;
    let reader = create_account(&source, "reader", PRIVILEGES).await?;

    // Each side's first run stores its position.
    let mut debezium = None;
    if let Some(jars) = jars {
        let job = debezium.insert(Box::pin(debezium::job(&cluster, jars)).await?);
        Box::pin(feed::first_change(DEBEZIUM, job, &source, report)).await?;
    }
    let mut pipe = feed::tail_job(&cluster, &reader, "pipe", &[]);
    Box::pin(feed::first_change(TAIL, &mut pipe, &source, report)).await?;
    let (broker, receiver) = (Broker::start(stream::tables())?, Receiver::start()?);
    let job = |name: &str, format: &str, to: &str| {
        let tables = format!("--tables={SCHEMA}.sbtest*");
        feed::tail_job(
            &cluster,
            &reader,
            name,
            &[&tables, "--until=now", "--format", format, "--to", to],
        )
    };
    let (mut kafka, mut webhook) =
        (job("kafka", "debezium", &broker.url()), job("webhook", "json", &receiver.url));
    kafka.run().await?;
    webhook.run().await?;

    Box::pin(Backlog::write(bench, &cluster, 1, bench.size(60_000, 500))).await?;
    let changes = Box::pin(feed::backlog(TAIL, &mut pipe, report)).await?;
    let mut add = |side, time: Duration| {
        report.add(side, RATE, "changes/s", f64::from(changes) / time.as_secs_f64());
    };
    add(KAFKA, kafka.run().await?);
    // A delete has a tombstone too.
    let messages = broker.count()?;
    ensure!(
        messages >= usize::try_from(changes)?,
        "Kafka has {messages} messages for {changes} changes"
    );
    add(CLIENT, broker.produce_again(messages)?);
    add(WEBHOOK, webhook.run().await?);
    let received = receiver.rows();
    ensure!(
        received == usize::try_from(changes)?,
        "the webhook has {received} of {changes} changes"
    );
    if let Some(job) = &mut debezium {
        let theirs = Box::pin(feed::backlog(DEBEZIUM, job, report)).await?;
        ensure!(changes == theirs, "{TAIL} has printed {changes} changes, and {DEBEZIUM} {theirs}");
    }
    cluster.end().await
}
