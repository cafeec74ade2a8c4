//! What etcd answers, as far as it is needed. What is zero, false or empty is left out there.

use serde::Deserialize;

/// To a lease that was granted, and within [`Kept`].
#[derive(Debug, Deserialize)]
pub(super) struct Granted {
    #[serde(rename = "ID")]
    pub id: String,
    /// Seconds.
    #[serde(rename = "TTL", default)]
    pub ttl: String,
}

/// To a lease that was renewed.
#[derive(Debug, Deserialize)]
pub(super) struct Kept {
    pub result: Granted,
}

/// To a question for a key.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Range {
    #[serde(default)]
    pub kvs: Vec<KeyValue>,
}

/// A key that is there.
#[derive(Debug, Deserialize)]
pub(super) struct KeyValue {
    pub create_revision: String,
    pub mod_revision: String,
    /// Base64.
    #[serde(default)]
    pub value: String,
}

/// To a transaction.
#[derive(Debug, Deserialize)]
pub(super) struct Transaction {
    pub header: Header,
    #[serde(default)]
    pub succeeded: bool,
    #[serde(default)]
    responses: Vec<Response>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Header {
    pub revision: String,
}

#[derive(Debug, Deserialize)]
struct Response {
    #[serde(default)]
    response_range: Range,
}

impl Transaction {
    /// What the question of this index, counted from 0, has found.
    pub fn found(&self, index: usize) -> Option<&KeyValue> {
        self.responses.get(index)?.response_range.kvs.first()
    }
}
