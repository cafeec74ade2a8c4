//! `POST /v1/verify`: one request of a verification, as [`plimsoll_mysql_backend::verify::Ask`] has them.

use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_mysql_backend::verify::{
    Ask, Held, Nothing, Reading, Refusal, Request, Rows, Snapshot, TableName,
};
use plimsoll_node::Error;
use plimsoll_node::cluster::{ErrorClass, causes};
use plimsoll_node::explain::Code;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, de};
use serde_json::value::RawValue;

use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::snapshot::SnapshotParts;
use crate::engine::mysql::snapshot::verify::{hold, replica_snapshot, source_snapshot};

/// Most that a replica may be waited for: its applier is held for as long.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// A request has two keys of at most 32 columns. As a tree, a long list would take fifty times its size.
const VALUES_MAX: usize = 1000;

/// A request without unknown fields. `deny_unknown_fields` does not work with a flattened enum.
pub(crate) struct Exact(Request);

impl<'de> Deserialize<'de> for Exact {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Exact, D::Error> {
        let text = Box::<RawValue>::deserialize(deserializer)?;
        if text.get().bytes().filter(|byte| b",[{".contains(byte)).count() > VALUES_MAX {
            return Err(de::Error::custom(format!(
                "the request has more than {VALUES_MAX} values"
            )));
        }
        let given: serde_json::Value =
            serde_json::from_str(text.get()).map_err(de::Error::custom)?;
        let request = Request::deserialize(&given).map_err(de::Error::custom)?;
        match unknown_field(&given, &serde_json::json!(request)) {
            Some(name) => Err(de::Error::custom(format!("unknown field `{name}`"))),
            None => Ok(Exact(request)),
        }
    }
}

fn unknown_field<'a>(given: &'a serde_json::Value, known: &serde_json::Value) -> Option<&'a str> {
    given.as_object()?.iter().find_map(|(name, value)| match known.get(name) {
        Some(known) => unknown_field(value, known),
        None => Some(name.as_str()),
    })
}

/// The query string.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct Only {
    tables: Option<String>,
}

impl Only {
    fn tables(&self) -> Vec<TableName> {
        let names = self.tables.iter().flat_map(|list| list.split(','));
        let names = names.map(|name| name.split_once('.').unwrap_or((name, "")));
        names.map(|(schema, name)| TableName { schema: schema.into(), name: name.into() }).collect()
    }
}

pub(crate) async fn verify(
    State(parts): State<MysqlParts>,
    Query(only): Query<Only>,
    Json(Exact(Request { id, ask })): Json<Exact>,
) -> Response {
    match Box::pin(answer(&parts.snapshot(), &id, ask, &only)).await {
        Ok(answer) => answer,
        Err(error) => {
            let again = error.is::<plimsoll_mysql_backend::verify::Changed>();
            let status = match error.class() {
                ErrorClass::Retry | ErrorClass::Reconnect => StatusCode::SERVICE_UNAVAILABLE,
                _ => StatusCode::CONFLICT,
            };
            let refusal = Refusal { error: causes(&error), code: error.code(), again };
            (status, Json(refusal)).into_response()
        }
    }
}

async fn answer(parts: &SnapshotParts, id: &str, ask: Ask, only: &Only) -> Result<Response, Error> {
    let member = parts.config.name.as_str();
    Ok(match ask {
        Ask::Hold => json(Held { at: hold(parts, id).await? }),
        Ask::SourceSnapshot { behind } => {
            json(Snapshot { at: source_snapshot(parts, id, behind).await? })
        }
        Ask::ReplicaSnapshot { at, wait_seconds } => {
            let wait = Duration::from_secs(wait_seconds).min(WAIT_MAX);
            json(Snapshot { at: replica_snapshot(parts, id, at, wait).await? })
        }
        Ask::Renew => {
            parts.verifications.renew(id, member)?;
            json(Nothing {})
        }
        Ask::End => {
            parts.verifications.end(id, &parts.hold);
            json(Nothing {})
        }
        Ask::Catalog | Ask::Chunk { .. } | Ask::Rows { .. } => {
            let slot = parts.verifications.renew(id, member)?;
            let mut slot = slot.lock().await;
            let no_snapshot = || {
                Error::fatal(
                    Code::VERIFY_LEASE_OVER,
                    format!("no snapshot is open for this verification at {member}"),
                )
            };
            let mut reading = slot.take().ok_or_else(no_snapshot)?;
            let answer = read(&mut reading, ask, only).await;
            let lost = matches!(&answer, Err(error) if error.class() == ErrorClass::Reconnect);
            *slot = (!lost).then_some(reading);
            answer?
        }
    })
}

async fn read(reading: &mut Reading, ask: Ask, only: &Only) -> Result<Response, Error> {
    Ok(match ask {
        Ask::Chunk { table, range, rows } => json(reading.chunk(&table, &range, rows).await?),
        Ask::Rows { table, range } => json(Rows { rows: reading.rows(&table, &range).await? }),
        _ => json(reading.catalog_of(&only.tables()).await?),
    })
}

fn json(answer: impl serde::Serialize) -> Response {
    Json(answer).into_response()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_key_of_too_many_values_is_refused() {
        let read = |columns: usize| {
            let key = vec!["1"; columns];
            let table = json!({"schema": "d", "name": "t"});
            let request = json!({"id": "a", "do": "rows", "table": table, "range": {"after": key, "through": key}});
            serde_json::from_str::<Exact>(&request.to_string()).err().map(|error| error.to_string())
        };
        assert_eq!(read(32), None);
        assert_eq!(read(100_000).unwrap(), "the request has more than 1000 values");
    }
}
