//! Kafka as a destination: a topic for each table, through librdkafka's idempotent producer.

mod producer;
mod settings;

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use plimsoll_mysql_backend::feed::topics::is_legal;
use plimsoll_node::text_file;
use rdkafka::ClientConfig;

use self::producer::Kafka;
use super::ledger::Ledger;
use crate::explain::{Code, Coded};
use crate::setup::properties;
use crate::terminal::failure::Usage;

/// With a database and a table of 64 characters each, a topic's name stays within Kafka's 249.
const PREFIX_MAX: usize = 100;

/// A cluster, and the prefix of the topics in it.
pub(super) struct Topics {
    /// Sorted, and separated by commas.
    brokers: String,
    pub prefix: String,
    settings: ClientConfig,
}

impl Topics {
    /// `address` follows `kafka://`.
    pub fn new(address: &str, config: Option<&Path>) -> anyhow::Result<Topics> {
        let (brokers, prefix) = parse(address).map_err(|why| Usage(format!("--to: {why}")))?;
        let (mut text, file) = (String::new(), config.unwrap_or(Path::new("")).display());
        if let Some(path) = config {
            text = text_file::read(path).with_context(|| format!("cannot read {file}"))?;
        }
        let settings = properties::parse(&text).and_then(|all| settings::of(&all));
        let settings =
            settings.map_err(|why| Coded::new(Code::CONFIG_VALUE, format!("{file}, {why}")))?;
        Ok(Topics { brokers, prefix, settings })
    }

    pub fn name(&self) -> String {
        format!("kafka://{}/{}", self.brokers, self.prefix)
    }

    pub fn open(mut self, ledger: Arc<Ledger>) -> Result<Kafka, Coded> {
        let name = self.name();
        Kafka::new(self.settings.set("bootstrap.servers", self.brokers), name, self.prefix, ledger)
    }
}

/// The brokers and the prefix.
fn parse(address: &str) -> Result<(String, String), &'static str> {
    if address.contains(['@', '?']) {
        return Err("put the login and other settings for Kafka into the file of --kafka-config");
    }
    let (brokers, prefix) = address.split_once('/').unwrap_or((address, ""));
    let prefix = prefix.trim_end_matches('/');
    if !(1..=PREFIX_MAX).contains(&prefix.len()) || !prefix.chars().all(is_legal) {
        return Err(
            "end kafka://BROKER/PREFIX with the topics' prefix: 1 to 100 letters, digits, '.', '_' or '-'",
        );
    }
    let broker = |text: &str| {
        let url =
            url::Url::parse(&format!("kafka://{text}")).ok().filter(|_| !text.contains('#'))?;
        Some(format!("{}:{}", url.host_str()?.to_lowercase(), url.port().unwrap_or(9092)))
    };
    let brokers: Option<Vec<String>> = brokers.split(',').map(broker).collect();
    let mut brokers = brokers.ok_or("name Kafka's brokers as HOST:PORT, separated by commas")?;
    brokers.sort();
    brokers.dedup();
    Ok((brokers.join(","), prefix.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        assert_eq!(
            parse("B,[::1]:1,b:9092/my.shop/"),
            Ok(("[::1]:1,b:9092".to_owned(), "my.shop".to_owned()))
        );
        for bad in [
            "",
            "b",
            "b/",
            "/p",
            "b,/p",
            "b:x/p",
            "b:70000/p",
            "b/p/q",
            "b/é",
            "u:pw@b/p",
            "b/p?acks=0",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
