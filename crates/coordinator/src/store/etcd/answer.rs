//! The fields of etcd's responses that the store uses. etcd omits fields that are zero, false or empty.

use serde::Deserialize;

/// The response to a lease grant. Also nested in [`Kept`].
#[derive(Debug, Deserialize)]
pub(super) struct Granted {
    #[serde(rename = "ID")]
    pub id: String,
    /// Seconds.
    #[serde(rename = "TTL", default)]
    pub ttl: String,
}

/// The response to a lease renewal.
#[derive(Debug, Deserialize)]
pub(super) struct Kept {
    pub result: Granted,
}

/// The response to a read of a key.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Range {
    #[serde(default)]
    pub kvs: Vec<KeyValue>,
}

#[derive(Debug, Deserialize)]
pub(super) struct KeyValue {
    pub create_revision: String,
    pub mod_revision: String,
    /// Base64.
    #[serde(default)]
    pub value: String,
}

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
    /// The key found by the transaction's operation with this zero-based index.
    pub fn found(&self, index: usize) -> Option<&KeyValue> {
        self.responses.get(index)?.response_range.kvs.first()
    }
}
