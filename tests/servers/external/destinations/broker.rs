//! A mock cluster of Kafka, and a reader of its topics.

use std::cell::RefCell;

use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use serde_json::Value;

use super::copy::{Copies, Rows, text};
use super::python::Script;
use crate::support::environment::server_directory;
use crate::support::{Result, ensure};

/// Their ids begin with 1.
pub const BROKERS: i32 = 2;
pub const PARTITIONS: i32 = 3;
/// Otherwise the reader waits 30 s for a broker that has gone down.
const READER: &str = r#"{"request_timeout_ms": 1500}"#;

pub struct Kafka {
    reader: Script,
    copies: RefCell<Copies>,
    pub cluster: MockCluster<'static, DefaultProducerContext>,
}

pub fn topic(table: &str) -> String {
    format!("cdc.shop.{table}")
}

impl Kafka {
    /// With a topic for each of these tables. Every broker leads a partition of each.
    pub fn start(tables: &[&str]) -> Result<Kafka> {
        let cluster = MockCluster::new(BROKERS)?;
        let mut arguments =
            vec![cluster.bootstrap_servers(), PARTITIONS.to_string(), READER.to_owned()];
        for topic in tables.iter().copied().map(topic) {
            cluster.create_topic(&topic, PARTITIONS, BROKERS)?;
            for partition in 0..PARTITIONS {
                cluster.partition_leader(&topic, partition, Some(1 + partition % BROKERS))?;
            }
            arguments.push(topic);
        }
        Ok(Kafka {
            reader: Script::start(server_directory()?, include_str!("topics.py"), &arguments)?,
            copies: RefCell::default(),
            cluster,
        })
    }

    pub fn url(&self) -> String {
        format!("kafka://{}/cdc", self.cluster.bootstrap_servers())
    }

    /// The answers to the next requests with messages.
    pub fn answer(&self, errors: &[RDKafkaRespErr]) {
        self.cluster.request_errors(RDKafkaApiKey::Produce, errors);
    }

    /// Fails unless each one with a key is in the partition that Java's client chooses.
    pub fn messages(&self, table: &str) -> Result<Vec<Value>> {
        let (mut all, topic) = (self.reader.lines()?, topic(table));
        all.retain(|message| message["topic"] == *topic);
        let misplaced =
            all.iter().find(|it| !it["key"].is_null() && it["partition"] != it["java_partition"]);
        ensure!(misplaced.is_none(), "{misplaced:?}");
        Ok(all)
    }

    /// What compaction leaves. Only a tombstone removes a key.
    pub fn compacted(&self, table: &str) -> Result<Rows> {
        let Copies { offset, tables } = &mut *self.copies.borrow_mut();
        for message in self.reader.lines_from(offset)? {
            let rows =
                tables.entry(message["topic"].as_str().unwrap_or_default().to_owned()).or_default();
            let key = message["key"]
                .as_str()
                .filter(|_| message["partition"] == message["java_partition"]);
            // No SELECT gives the row of a message without a key, or in a wrong partition.
            match (key, &message["value"]) {
                (None, _) => rows.insert(String::new(), format!("misplaced: {message}")),
                (Some(key), Value::Null) => rows.remove(key),
                (Some(key), value) => rows.insert(key.to_owned(), text(&value["after"])),
            };
        }
        Ok(tables.get(&topic(table)).cloned().unwrap_or_default())
    }
}
