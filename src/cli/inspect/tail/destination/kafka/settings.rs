//! The producer's settings: the user's properties, as Java's client or librdkafka names them, and ours. Pure.

use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaConfRes;

use crate::setup::properties::{Property, login};

/// The settings on which order and delivery depend, each with its names and the spellings of its value.
const FIXED: [(&[&str], &[&str]); 9] = [
    (&["acks", "request.required.acks"], &["all", "-1"]),
    (&["enable.idempotence"], &["true"]),
    // Otherwise the messages after a refused one are renumbered, and sent.
    (&["enable.gapless.guarantee"], &["true"]),
    (&["partitioner"], &["murmur2_random"]),
    (&["message.timeout.ms", "delivery.timeout.ms"], &["0"]),
    (&["retries", "message.send.max.retries"], &["2147483647"]),
    (&["delivery.report.only.error"], &["false"]),
    // The ledger bounds the queue.
    (&["queue.buffering.max.messages"], &["0"]),
    (&["queue.buffering.max.kbytes"], &["2147483647"]),
];
/// The starts of names that would send messages elsewhere, or hold them back.
const REFUSED: [&str; 4] = ["transactional.id", "partitioner.", "blacklist", "test."];
/// The starts of names that shared files have, and that mean nothing here. The URL names the brokers.
const IGNORED: [&str; 15] = [
    "bootstrap.servers",
    "metadata.broker.list",
    "key.serializer",
    "key.deserializer",
    "value.serializer",
    "value.deserializer",
    "buffer.memory",
    "max.block.ms",
    "schema.registry.",
    "basic.auth.",
    "ssl.protocol",
    "ssl.enabled.protocols",
    "ssl.truststore.type",
    "ssl.truststore.password",
    "ssl.keystore.type",
];

/// An error has a line's number, and no secret.
pub(super) fn of(all: &[Property]) -> Result<ClientConfig, String> {
    let mut config = ClientConfig::new();
    // A topic has no leader for so long if a broker goes down while it is asked for one. Java's client waits as long.
    config.set("client.id", "plimsoll").set("socket.timeout.ms", "30000");
    for property in all {
        let at_line = |why: String| format!("line {}: {why}", property.line);
        for (key, value) in translated(property, all).map_err(at_line)? {
            check(&key, &value).map_err(at_line)?;
            config.set(key, value);
        }
    }
    for (names, values) in FIXED {
        config.set(names[0], values[0]);
    }
    Ok(config)
}

/// The settings of librdkafka that stand for a property.
fn translated(
    Property { key, value, .. }: &Property,
    all: &[Property],
) -> Result<Vec<(String, String)>, String> {
    // librdkafka takes a topic's settings with and without it.
    let bare = key.strip_prefix("topic.").unwrap_or(key);
    let is_among = |starts: &[&str]| starts.iter().any(|start| bare.starts_with(start));
    let fixed = FIXED.iter().find(|(names, _)| names.contains(&bare));
    let is_same =
        |(_, values): &(_, &[&str])| values.iter().any(|it| it.eq_ignore_ascii_case(value));
    if is_among(&IGNORED) || fixed.is_some_and(is_same) {
        return Ok(Vec::new());
    }
    if is_among(&REFUSED) || fixed.is_some() {
        return Err(format!("with this {key}, changes could be lost or reordered; remove it"));
    }
    let has_type = |store: &str, wanted: &str| {
        let kind = all.iter().rfind(|it| it.key == format!("ssl.{store}.type"));
        kind.is_some_and(|kind| kind.value.eq_ignore_ascii_case(wanted))
    };
    let names: &[&str] = match key.as_str() {
        "sasl.jaas.config" => {
            let (user, password) = login(value).ok_or(
                "sasl.jaas.config must have a PlainLoginModule or ScramLoginModule, with only a username and a password",
            )?;
            return Ok(vec![
                ("sasl.username".to_owned(), user),
                ("sasl.password".to_owned(), password),
            ]);
        }
        "ssl.endpoint.identification.algorithm" if value.is_empty() => {
            return Ok(vec![(key.clone(), "none".to_owned())]);
        }
        "ssl.truststore.location" if has_type("truststore", "PEM") => &["ssl.ca.location"],
        "ssl.truststore.location" => {
            let text = "a trust store must be PEM. Save the output of `keytool -list -rfc -keystore FILE`, name that \
                        file, and set ssl.truststore.type=PEM";
            return Err(text.to_owned());
        }
        "ssl.keystore.location" if has_type("keystore", "PEM") => {
            &["ssl.key.location", "ssl.certificate.location"]
        }
        "ssl.keystore.location" if has_type("keystore", "JKS") => {
            let text = "a key store must be PKCS12 or PEM. Convert it with `keytool -importkeystore -deststoretype \
                        PKCS12`, and set ssl.keystore.type=PKCS12";
            return Err(text.to_owned());
        }
        "max.request.size" => &["message.max.bytes"],
        _ => &[key.as_str()],
    };
    Ok(names.iter().map(|name| ((*name).to_owned(), value.clone())).collect())
}

fn check(key: &str, value: &str) -> Result<(), String> {
    match ClientConfig::new().set(key, value).create_native_config() {
        Ok(_) => Ok(()),
        // It repeats only numbers and keywords.
        Err(KafkaError::ClientConfig(RDKafkaConfRes::RD_KAFKA_CONF_INVALID, why, ..)) => {
            Err(why.trim().to_owned())
        }
        // The name may be the rest of a password.
        Err(_) => Err("librdkafka has no such setting; correct or remove it".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::producer::BaseProducer;

    use super::*;
    use crate::setup::properties::parse;

    #[test]
    fn a_file_for_javas_client_configures_librdkafka() {
        let text = "bootstrap.servers=elsewhere:9092\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n\
            sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username='u' password='p';\n\
            ssl.endpoint.identification.algorithm=\nclient.dns.lookup=use_all_dns_ips\nsession.timeout.ms=45000\n\
            acks=ALL\nmax.request.size=5000000\nkey.serializer=a.B\ncompression.type=lz4";
        let config = of(&parse(text).unwrap()).unwrap();
        let native = config.create_native_config().unwrap();
        for (key, value) in [
            ("metadata.broker.list", None),
            ("sasl.username", Some("u")),
            ("sasl.password", Some("p")),
            ("message.max.bytes", Some("5000000")),
            ("acks", Some("-1")),
        ] {
            assert_eq!(native.get(key).ok().filter(|it| !it.is_empty()).as_deref(), value, "{key}");
        }
        config.create::<BaseProducer>().unwrap();
    }

    #[test]
    fn what_would_break_delivery_is_refused_without_its_secrets() {
        for line in [
            "acks=1",
            "topic.request.required.acks=0",
            "enable.idempotence=false",
            "delivery.timeout.ms=120000",
            "retries=3",
            "partitioner.class=a.B",
            "transactional.id=secret",
            "test.mock.num.brokers=1",
            "ssl.truststore.location=a.jks",
            "sasl.jaas.config=a.IAMLoginModule required password=secret;",
            "sasl.pasword=secret",
            "sasl.password=secret\\u0000",
            "secret",
            "linger.ms=-5",
        ] {
            let why = of(&parse(&format!("client.id=a\n{line}")).unwrap()).unwrap_err();
            assert!(why.starts_with("line 2: ") && !why.contains("secret"), "{line}: {why}");
        }
    }
}
