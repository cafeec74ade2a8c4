//! `POST /v1/binlog/retention`: creates or removes the consumer that makes retention wait for a binlog reader.

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::response::{IntoResponse, Response};
use plimsoll_binlog_server::consumer_name;
use plimsoll_replication::report::ConsumerAsk;
use schemars::JsonSchema;
use serde::Deserialize;
use wal::Lsn;

use super::feed::Consumers;
use crate::engine::mysql::feed::request::{Refused, bad, no_answer};
use crate::engine::mysql::parts::MysqlParts;

/// Whether retention waits for a binlog reader.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReaderRetention {
    /// The reader's `server_id`.
    server_id: std::num::NonZeroU32,
    /// `true` creates the consumer `binlog-SERVER_ID`, and `false` removes it.
    keep: bool,
}

pub(crate) async fn set(
    State(parts): State<MysqlParts>,
    body: Result<Json<ReaderRetention>, JsonRejection>,
) -> Response {
    let done = async {
        let Json(ReaderRetention { server_id, keep }) =
            body.map_err(|error| bad(error.body_text()))?;
        let name = consumer_name(server_id.get());
        // The reader may be anywhere. Its dump moves the offset forward.
        let behind = parts.log.reader().first_lsn().and_then(Lsn::previous);
        let ask = if keep {
            ConsumerAsk::Open { name, behind, subscription: None }
        } else {
            ConsumerAsk::Remove { name }
        };
        parts.link.consumer(ask).await.map_err(no_answer)
    };
    done.await.map_or_else(Refused::into_response, |consumers| {
        Json(Consumers { consumers }).into_response()
    })
}
