//! The JSON schemas of what `request` parses and `answer` writes by hand, value by value.

#![expect(dead_code, reason = "the types here only describe JSON")]

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::Value;

/// A parameter's value. Send a string for any type that the server parses from text, and for integers
/// above 2^64.
#[derive(JsonSchema)]
#[serde(untagged, deny_unknown_fields)]
pub(super) enum Parameter {
    Null,
    Boolean(bool),
    Number(f64),
    Text(String),
    Bytes {
        #[schemars(extend("contentEncoding" = "base64"))]
        base64: String,
    },
}

/// A result set (`columns` and `rows`), or the outcome of a write (`affected_rows`).
#[derive(JsonSchema)]
#[schemars(rename = "Result")]
#[schemars(extend("oneOf" = [{ "required": ["columns", "rows"] }, { "required": ["affected_rows"] }]))]
struct Outcome {
    #[serde(skip_serializing_if = "absent")]
    columns: Vec<ResultColumn>,
    /// One value for each column, encoded as in the change feed (schemas/change.md).
    #[serde(skip_serializing_if = "absent")]
    rows: Vec<Vec<Value>>,
    #[serde(skip_serializing_if = "absent")]
    affected_rows: u64,
    #[serde(skip_serializing_if = "absent")]
    #[schemars(pattern("^[0-9]+$"))]
    last_insert_id: String,
}

fn absent<T>(_: &T) -> bool {
    true
}

/// A column of a result set.
#[derive(JsonSchema)]
#[serde(deny_unknown_fields)]
struct ResultColumn {
    name: String,
    /// As in CREATE TABLE, without lengths: `INT UNSIGNED`, `VARCHAR`.
    r#type: String,
}

pub(super) struct Answer;

impl JsonSchema for Answer {
    fn schema_name() -> Cow<'static, str> {
        "Answer".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let result = generator.subschema_for::<Outcome>();
        json_schema!({
            "description": "A statement's first result, followed by `timestamp` or `error`.",
            "allOf": [result],
            "properties": {
                "more": { "description": "Further results of a CALL.", "type": "array", "items": result },
                "timestamp": {
                    "description": "The token, as in the `Plimsoll-Timestamp` header.",
                    "type": ["string", "null"],
                },
                "error": {
                    "description": "The statement failed after the response began. Rows are missing.",
                    "$ref": "#/components/schemas/Error",
                },
            },
            "oneOf": [{ "required": ["timestamp"] }, { "required": ["error"] }],
        })
    }
}
