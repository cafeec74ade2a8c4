//! librdkafka's mock cluster, which costs less than any broker, and a producer that has nothing else to do.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::OwnedMessage;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

const PREFIX: &str = "bench";
const PARTITIONS: i32 = 3;
const WITHIN: Duration = Duration::from_secs(60);
/// So many of the delivered messages are sent in turn. The cluster keeps only its last megabytes.
const SAMPLE: usize = 1000;
/// Those of `tail`.
const SETTINGS: [(&str, &str); 6] = [
    ("acks", "all"),
    ("enable.idempotence", "true"),
    ("enable.gapless.guarantee", "true"),
    ("partitioner", "murmur2_random"),
    ("queue.buffering.max.messages", "0"),
    ("queue.buffering.max.kbytes", "2147483647"),
];

pub struct Broker {
    consumer: BaseConsumer,
    cluster: MockCluster<'static, DefaultProducerContext>,
    topics: Vec<String>,
}

impl Broker {
    /// With a topic for each `database.table`.
    pub fn start(tables: impl Iterator<Item = String>) -> Result<Broker> {
        let cluster = MockCluster::new(1)?;
        let topics = Vec::from_iter(tables.map(|table| format!("{PREFIX}.{table}")));
        topics.iter().try_for_each(|topic| cluster.create_topic(topic, PARTITIONS, 1))?;
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", cluster.bootstrap_servers()).set("group.id", PREFIX);
        Ok(Broker { consumer: config.create()?, cluster, topics })
    }

    pub fn url(&self) -> String {
        format!("kafka://{}/{PREFIX}", self.cluster.bootstrap_servers())
    }

    fn partitions(&self) -> impl Iterator<Item = (&str, i32)> {
        self.topics.iter().flat_map(|topic| (0..PARTITIONS).map(move |number| (&**topic, number)))
    }

    /// The messages that it has got.
    pub fn count(&self) -> Result<usize> {
        let end = |(topic, number)| {
            Ok(usize::try_from(self.consumer.fetch_watermarks(topic, number, WITHIN)?.1)?)
        };
        self.partitions().map(end).sum()
    }

    fn sample(&self, count: usize) -> Result<Vec<OwnedMessage>> {
        let mut all = TopicPartitionList::new();
        for (topic, number) in self.partitions() {
            all.add_partition_offset(topic, number, Offset::Beginning)?;
        }
        self.consumer.assign(&all)?;
        let next = |_| Ok(self.consumer.poll(WITHIN).context("too few messages")??.detach());
        let sample = (0..count).map(next).collect();
        self.consumer.unassign()?;
        sample
    }

    /// Sends `count` messages like the first `count` again, and returns the time until all are confirmed.
    pub fn produce_again(&self, count: usize) -> Result<Duration> {
        let sample = self.sample(count.min(SAMPLE))?;
        let mut config = ClientConfig::from_iter(
            SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())),
        );
        config.set("bootstrap.servers", self.cluster.bootstrap_servers());
        let began = Instant::now();
        let producer: ThreadedProducer<DefaultProducerContext> = config.create()?;
        for message in sample.iter().cycle().take(count) {
            let mut record = BaseRecord::<[u8], [u8]>::to(message.topic());
            (record.key, record.payload) = (message.key(), message.payload());
            producer.send(record).map_err(|(error, _)| error)?;
        }
        // `flush` polls in steps of 100 ms.
        while producer.in_flight_count() > 0 && began.elapsed() < WITHIN {
            std::thread::sleep(Duration::from_millis(1));
        }
        let took = began.elapsed();
        ensure!(self.count()? == 2 * count, "the client alone has not delivered all messages");
        Ok(took)
    }
}
