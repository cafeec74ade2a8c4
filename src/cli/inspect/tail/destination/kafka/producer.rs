//! Sends messages to their topics, and takes the brokers' answers.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_mysql_backend::feed::topics;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Error};
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, Message as _};

use super::super::super::message::Message;
use super::super::ledger::Ledger;
use super::super::transport::{Transport, refused, subject};
use crate::explain::{Code, Coded};

/// After a failure, for the answers about the other messages. One of them may be its cause.
const ANSWERS_WAIT: Duration = Duration::from_secs(1);

pub(in super::super) struct Kafka {
    producer: ThreadedProducer<Answers>,
    name: String,
    prefix: String,
    /// Each topic's database and table.
    tables: HashMap<String, (String, String)>,
}

struct Answers {
    ledger: Arc<Ledger>,
    /// The one that is most likely the cause of all.
    failure: Mutex<Option<Failure>>,
}

#[derive(Clone)]
struct Failure {
    error: Error,
    topic: String,
    key: Option<Vec<u8>>,
    bytes: usize,
}

impl Failure {
    /// A broker refuses a whole batch, and librdkafka then drops all other messages.
    fn likelihood(&self) -> usize {
        match self.error {
            Error::PurgeQueue | Error::PurgeInflight | Error::Fatal => 0,
            Error::MessageSizeTooLarge => 1 + self.bytes,
            _ => 1,
        }
    }
}

impl Answers {
    fn failure(&self) -> MutexGuard<'_, Option<Failure>> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn code(error: &KafkaError) -> Error {
    error.rdkafka_error_code().unwrap_or(Error::Unknown)
}

impl ClientContext for Answers {
    fn error(&self, error: KafkaError, reason: &str) {
        // That would hide why they are down.
        if code(&error) != Error::AllBrokersDown {
            self.ledger.failed(reason.to_owned());
        }
    }
}

impl ProducerContext for Answers {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, number: usize) {
        let Err((error, message)) = result else { return self.ledger.confirm(number) };
        let (topic, key) = (message.topic().to_owned(), message.key().map(<[u8]>::to_vec));
        let new = Failure { error: code(error), topic, key, bytes: message.payload_len() };
        let mut failure = self.failure();
        if failure.as_ref().is_none_or(|old| old.likelihood() < new.likelihood()) {
            *failure = Some(new);
        }
    }
}

impl Kafka {
    pub fn new(
        settings: &ClientConfig,
        name: String,
        prefix: String,
        ledger: Arc<Ledger>,
    ) -> Result<Kafka, Coded> {
        let producer = settings.create_with_context(Answers { ledger, failure: Mutex::default() });
        let invalid = |error| Coded::new(Code::CONFIG_VALUE, format!("--kafka-config: {error}"));
        Ok(Kafka { producer: producer.map_err(invalid)?, name, prefix, tables: HashMap::new() })
    }

    fn explain(&self, failure: &Failure) -> Coded {
        let Failure { error, topic, key, bytes } = failure;
        let table = self.tables.get(topic).map(|(database, table)| format!("{database}.{table}"));
        let fatal = self.producer.client().fatal_error().filter(|_| failure.likelihood() == 0);
        let reason = fatal.map_or_else(|| error.to_string(), |(_, text)| text);
        let remedy = match error {
            Error::MessageSizeTooLarge | Error::MessageBatchTooLarge => format!(
                "Its value has {bytes} bytes. Raise max.message.bytes of the topic {topic} and max.request.size in \
                 --kafka-config, or leave out a column with --exclude-columns and --change-filters"
            ),
            Error::UnknownTopic | Error::UnknownTopicOrPartition => {
                format!("Create the topic {topic}")
            }
            Error::TopicAuthorizationFailed => {
                format!("Allow this client to write to the topic {topic}")
            }
            Error::InvalidRecord if key.is_none() => {
                format!("Turn off compaction for the topic {topic}")
            }
            _ => format!("Check the topic {topic} and the brokers' logs"),
        };
        refused(&self.name, &subject(&table.unwrap_or_default(), key.as_deref()), &reason, &remedy)
    }
}

impl Transport for Kafka {
    fn send(&mut self, number: usize, message: Message) -> Result<(), Coded> {
        // The gapless guarantee does not cover messages that have failed before they got a partition.
        self.refusal().map_or(Ok(()), Err)?;
        let Message { database, table, key, value } = message;
        let topic = topics::name(&self.prefix, &database, &table);
        match self.tables.get(&topic) {
            Some(known) if (&known.0, &known.1) == (&database, &table) => {}
            Some(other) => {
                return Err(topics::collision(
                    &format!("{}.{}", other.0, other.1),
                    &format!("{database}.{table}"),
                ));
            }
            None => drop(self.tables.insert(topic.clone(), (database, table))),
        }
        let mut record = BaseRecord::<[u8], [u8], _>::with_opaque_to(&topic, number);
        (record.key, record.payload) = (key.as_deref(), value.as_deref());
        let Some(error) = self.producer.send(record).err().map(|(error, _)| code(&error)) else {
            return Ok(());
        };
        Err(self.explain(&Failure {
            error,
            topic,
            key,
            bytes: value.map_or(0, |value| value.len()),
        }))
    }

    fn refusal(&self) -> Option<Coded> {
        let answers = self.producer.context();
        answers.failure().as_ref()?;
        // Some may wait for a broker that is down.
        let _ = self.producer.flush(ANSWERS_WAIT);
        let failure = answers.failure().clone()?;
        Some(self.explain(&failure))
    }
}
