//! The change feed over HTTP, and its named consumers.
//!
//! A feed that ends for a reason says it in its last line: `{"error": …, "code": …}`.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{Extension, Path, Query, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use plimsoll_mysql_backend::feed::{Feed, HashKey};
use plimsoll_node::http::Busy;
use plimsoll_replication::report::{Consumer, ConsumerAsk};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::mpsc;
use wal::Lsn;

use crate::engine::mysql::feed::query::Asked;
use crate::engine::mysql::feed::request::{Refused, bad, no_answer};
use crate::engine::mysql::feed::{self, last_line, name};
use crate::engine::mysql::parts::MysqlParts;

/// The feed ends if the client does not read this much within that time.
const TAKEN_WITHIN: (usize, Duration) = (128 << 10, Duration::from_secs(30));

/// Lines from a consumer's offset on, or from `from` on.
pub(crate) async fn changes(
    State(parts): State<MysqlParts>,
    Extension(busy): Extension<Arc<Busy>>,
    asked: Result<Query<Asked>, QueryRejection>,
    headers: HeaderMap,
) -> Response {
    let hash_key = headers.get(HashKey::HEADER).map(HeaderValue::as_bytes);
    match Box::pin(feed::begin(&parts, asked, hash_key)).await {
        Ok(feed) => {
            let (sender, mut pieces) = mpsc::channel(1);
            tokio::spawn(forward(feed, sender, busy));
            let pieces = futures_util::stream::poll_fn(move |context| {
                pieces.poll_recv(context).map(|piece| piece.map(Ok::<_, std::convert::Infallible>))
            });
            ([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(pieces))
                .into_response()
        }
        Err(refused) => refused.into_response(),
    }
}

/// From the feed to the response, until either ends. `busy` keeps the connection from counting as idle.
async fn forward(mut feed: Feed, response: mpsc::Sender<Bytes>, _busy: Arc<Busy>) {
    loop {
        let chunk = tokio::select! {
            chunk = feed.chunks.recv() => chunk,
            () = response.closed() => None,
        };
        let Some(mut chunk) = chunk.map(|chunk| chunk.unwrap_or_else(last_line)) else { return };
        while !chunk.is_empty() {
            let piece = chunk.split_to(chunk.len().min(TAKEN_WITHIN.0));
            if response.send_timeout(piece, TAKEN_WITHIN.1).await.is_err() {
                return;
            }
        }
    }
}

/// The present end of the feed.
#[derive(serde::Serialize, JsonSchema)]
pub(crate) struct FeedEnd {
    /// The lines up to this LSN have everything that the source had committed before the request.
    lsn: Lsn,
}

pub(crate) async fn end(State(parts): State<MysqlParts>) -> Response {
    let found = feed::end::ask_source(&parts).await;
    found.map_or_else(Refused::into_response, |lsn| Json(FeedEnd { lsn }).into_response())
}

/// An offset.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Offset")]
pub(crate) struct Acknowledged {
    /// The last processed change's token. Without it, the offset stays, and the consumer counts as running.
    token: Option<String>,
}

/// Durable when it is answered.
pub(crate) async fn acknowledge(
    State(parts): State<MysqlParts>,
    Path(consumer): Path<String>,
    body: Result<Json<Acknowledged>, JsonRejection>,
) -> Response {
    let done = async {
        let Json(Acknowledged { token }) = body.map_err(|error| bad(error.body_text()))?;
        feed::acknowledge(&parts, consumer, token).await
    };
    done.await.map_or_else(Refused::into_response, |consumer| Json(consumer).into_response())
}

/// A position beyond the offset.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Delivered {
    /// The token of the last change or progress line that the consumer has handed on.
    token: String,
}

pub(crate) async fn delivered(
    State(parts): State<MysqlParts>,
    Path(consumer): Path<String>,
    body: Result<Json<Delivered>, JsonRejection>,
) -> Response {
    let done = async {
        let Json(Delivered { token }) = body.map_err(|error| bad(error.body_text()))?;
        feed::note_delivered(&parts, consumer, &token).await
    };
    done.await.map_or_else(Refused::into_response, |consumer| Json(consumer).into_response())
}

/// The change feed's consumers.
#[derive(serde::Serialize, JsonSchema)]
pub(crate) struct Consumers {
    pub consumers: Vec<Consumer>,
}

pub(crate) async fn list(State(parts): State<MysqlParts>) -> Response {
    match parts.link.consumer(ConsumerAsk::List).await {
        Ok(consumers) => Json(Consumers { consumers }).into_response(),
        Err(error) => no_answer(error).into_response(),
    }
}

pub(crate) async fn remove(
    State(parts): State<MysqlParts>,
    Path(consumer): Path<String>,
) -> Response {
    let done = async {
        let name = name(consumer)?;
        parts.link.consumer(ConsumerAsk::Remove { name }).await.map_err(no_answer)
    };
    done.await.map_or_else(Refused::into_response, |_| StatusCode::NO_CONTENT.into_response())
}
