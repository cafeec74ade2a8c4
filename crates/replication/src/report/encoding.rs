//! The layout of a report in a message.

use serde_json::{Map, Value};

use super::Report;

/// A message has the fields in [`TOP_LEVEL`] at its top level, and all others in this object.
const DETAILS: &str = "details";
const TOP_LEVEL: [&str; 18] = [
    "role",
    "shipper",
    "written",
    "flushed",
    "applied",
    "commit",
    "matched_committed",
    "serving",
    "waiting_for",
    "state",
    "alarms",
    "protection",
    "reasons",
    "gone",
    "unfit",
    "reaches",
    "former",
    "performance",
];

impl Report {
    /// The body of a report message.
    pub fn encode(&self) -> Value {
        let mut details = serde_json::json!(self);
        let take = |name: &&str| details.as_object_mut()?.remove_entry(*name);
        let mut body: Map<String, Value> = TOP_LEVEL.iter().filter_map(take).collect();
        body.insert(DETAILS.to_owned(), details);
        Value::Object(body)
    }

    /// Reads such a body.
    pub fn decode(body: &[u8]) -> serde_json::Result<Report> {
        let mut fields: Map<String, Value> = serde_json::from_slice(body)?;
        if let Some(Value::Object(details)) = fields.remove(DETAILS) {
            fields.extend(details);
        }
        serde_json::from_value(Value::Object(fields))
    }
}
