//! The options of `--to`, and the destination that they name.

use std::path::PathBuf;

use super::kafka::Topics;
use super::webhook::Endpoint;
use crate::setup::table_filter;
use crate::terminal::failure::Usage;

#[derive(Debug, Clone, clap::Args)]
#[group(id = "destination_options")]
pub(in super::super) struct Options {
    /// Deliver to `kafka://BROKER[,BROKER]/PREFIX` or to a webhook at `https://…`, instead of
    /// printing. A position is stored once the destination has confirmed it
    /// (docs/applications/destinations.md).
    #[arg(long, value_name = "URL", conflicts_with_all = ["clusters", "no_ack", "place", "without_triggers"])]
    to: Option<String>,
    /// With --to kafka://: a properties file with the client's settings, such as TLS and SASL.
    #[arg(long, value_name = "FILE", requires = "to")]
    kafka_config: Option<PathBuf>,
    /// With --to https://: a file with the `whsec_` secret that signs each request. Default:
    /// $PLIMSOLL_WEBHOOK_SECRET.
    #[arg(long, value_name = "FILE", requires = "to")]
    webhook_secret_file: Option<PathBuf>,
    /// With --to: only warn at TRUNCATE, DROP, RENAME and other DDL that changes the rows of these
    /// tables without row events, instead of stopping there. The destination keeps their old rows.
    #[arg(long, value_name = "TABLES", requires = "to", value_parser = table_filter)]
    allow_stale: Option<String>,
}

pub(super) enum Address {
    Kafka(Topics),
    Webhook(Box<Endpoint>),
}

/// A destination whose options are valid.
pub(in super::super) struct Target {
    pub(super) address: Address,
    /// With `--format debezium`: its `topic.prefix`.
    pub(super) debezium_prefix: Option<String>,
    pub(super) allow_stale: Option<String>,
}

impl Options {
    /// Reads the files. No message repeats the URL, which may have a secret.
    pub fn target(&self, debezium_prefix: Option<&str>) -> anyhow::Result<Option<Target>> {
        let Some(url) = &self.to else { return Ok(None) };
        let usage = |text: &str| Err(Usage(text.to_owned()).into());
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let address = match scheme.to_ascii_lowercase().as_str() {
            "kafka" if self.webhook_secret_file.is_some() => {
                return usage("--webhook-secret-file is for --to https://");
            }
            "kafka" => Address::Kafka(Topics::new(rest, self.kafka_config.as_deref())?),
            "http" | "https" if self.kafka_config.is_some() => {
                return usage("--kafka-config is for --to kafka://");
            }
            "http" | "https" => {
                Address::Webhook(Box::new(Endpoint::new(url, self.webhook_secret_file.as_deref())?))
            }
            _ => return usage("--to takes kafka://BROKER[,BROKER]/PREFIX, https://… or http://…"),
        };
        let debezium_prefix = debezium_prefix.map(|prefix| match &address {
            Address::Kafka(topics) => topics.prefix.clone(),
            Address::Webhook(_) => prefix.to_owned(),
        });
        Ok(Some(Target { address, debezium_prefix, allow_stale: self.allow_stale.clone() }))
    }
}

impl Target {
    /// For messages. It has no secret.
    pub(super) fn name(&self) -> String {
        match &self.address {
            Address::Kafka(topics) => topics.name(),
            Address::Webhook(endpoint) => endpoint.name(),
        }
    }

    /// What a position belongs to.
    pub fn identity(&self) -> String {
        let format = if self.debezium_prefix.is_some() { "debezium" } else { "json" };
        let name = match &self.address {
            Address::Kafka(topics) => topics.name(),
            Address::Webhook(endpoint) => endpoint.identity(),
        };
        format!("--format {format} --to {name}")
    }

    pub fn is_kafka(&self) -> bool {
        matches!(self.address, Address::Kafka(_))
    }
}
