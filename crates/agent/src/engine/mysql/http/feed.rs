//! The change feed over HTTP, and its named consumers.
//!
//! `GET /v1/changes?consumer=NAME&from=TOKEN|earliest|latest&tables=db.t,db.*&format=json|sql`: lines for
//! ever;
//! `POST /v1/consumers/NAME` `{"token": …}` acknowledges, `GET /v1/consumers` lists, `DELETE` removes.
//! A feed that ends for a reason says it in its last line: `{"error": …, "code": …}`.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{Extension, Path, Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use plimsoll_mysql_backend::feed::{Feed, Tables};
use plimsoll_node::cluster::{ConsumerName, causes};
use plimsoll_node::explain::Code;
use plimsoll_node::http::Busy;
use plimsoll_node::token::Token;
use plimsoll_replication::archive;
use plimsoll_replication::report::{Consumer, ConsumerAsk};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_util::io::ReaderStream;
use wal::{Find, Lsn};

use super::feed_request::{Refused, Request, UNFINISHED, broken_off, no_answer};
use super::feed_snapshot;
use crate::engine::mysql::parts::MysqlParts;

/// Between the feed and the socket.
const BUFFER: usize = 64 << 10;
/// A piece of that size that is not taken within so long ends the feed.
const TAKEN_WITHIN: Duration = Duration::from_secs(30);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Asked {
    consumer: Option<String>,
    from: Option<String>,
    tables: Option<String>,
    #[serde(default)]
    format: Format,
    /// In SQL: leave out what makes triggers and scheduled events.
    #[serde(default)]
    without_triggers: bool,
    /// In JSON: give text in legacy character sets as strings instead of base64.
    #[serde(default)]
    convert_charsets: bool,
    /// Report DML in statement format and continue, instead of ending there.
    #[serde(default)]
    report_statements: bool,
    /// Start with the existing rows.
    #[serde(default)]
    snapshot: bool,
}

#[derive(Deserialize, Default, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Format {
    #[default]
    Json,
    Sql,
}

/// Lines from a consumer's place on, or from `from` on.
pub(super) async fn changes(
    State(parts): State<MysqlParts>,
    Extension(busy): Extension<Arc<Busy>>,
    asked: Result<Query<Asked>, QueryRejection>,
) -> Response {
    match begin(&parts, asked).await {
        Ok(feed) => {
            let (read, write) = tokio::io::duplex(BUFFER);
            tokio::spawn(hand_on(feed, write, busy));
            let body = Body::from_stream(ReaderStream::with_capacity(read, BUFFER));
            ([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response()
        }
        Err(refused) => refused.into_response(),
    }
}

async fn begin(
    parts: &MysqlParts,
    asked: Result<Query<Asked>, QueryRejection>,
) -> Result<Feed, Refused> {
    let Query(asked) = asked.map_err(|error| bad(error.body_text()))?;
    let Asked { consumer, from, without_triggers, convert_charsets, report_statements, .. } = asked;
    let tables: Option<Result<Tables, _>> = asked.tables.as_deref().map(str::parse);
    let tables = tables.transpose().map_err(bad)?.unwrap_or_default();
    let sql = matches!(asked.format, Format::Sql);
    let request = Request { tables, sql, without_triggers, convert_charsets, report_statements };
    if asked.snapshot && from.is_some() {
        return Err(bad("pass either snapshot=true or from"));
    }
    let Some(name) = consumer.map(name).transpose()? else {
        if asked.snapshot {
            return Box::pin(feed_snapshot::begin(parts, request, None)).await;
        }
        let from =
            from.ok_or_else(|| bad("pass from=TOKEN, earliest or latest, or snapshot=true"))?;
        return request.open(parts, behind(parts, &from).await?).await;
    };
    let known = parts.link.consumer(ConsumerAsk::Find { name: name.clone() }).await;
    let known = known.map_err(no_answer)?.into_iter().next();
    let token = known.as_ref().and_then(|known| known.token.as_deref());
    // Only the target of a SQL feed knows what it has.
    if asked.snapshot && (sql || token.is_none_or(|token| token == UNFINISHED)) {
        return Box::pin(feed_snapshot::begin(parts, request, Some((name, known)))).await;
    }
    request.open(parts, place(parts, &name, known, from.as_deref()).await?.acknowledged).await
}

/// Where a consumer goes on; a new one is made where `from` says.
async fn place(
    parts: &MysqlParts,
    name: &ConsumerName,
    known: Option<Consumer>,
    from: Option<&str>,
) -> Result<Consumer, Refused> {
    let ask = async |ask| parts.link.consumer(ask).await.map_err(no_answer);
    if let Some(known) = known {
        return goes_on(parts, known).await;
    }
    let Some(from) = from else {
        let text = format!("consumer {name} is new: pass from=TOKEN, earliest or latest");
        return Err(Refused::new(StatusCode::NOT_FOUND, Code::CONSUMER, text));
    };
    let behind = behind(parts, from).await?;
    let made = ask(ConsumerAsk::Open { name: name.clone(), behind }).await?;
    made.into_iter().next().ok_or_else(broken_off)
}

/// The record behind which a feed begins.
async fn behind(parts: &MysqlParts, from: &str) -> Result<Option<Lsn>, Refused> {
    match from {
        "earliest" => earliest(parts).await.map(|first| first.and_then(Lsn::previous)),
        "latest" => {
            let visible = parts.log.progress().borrow().visible;
            let unknown = || {
                let text = "this member does not know the commit position yet: retry";
                Refused::new(StatusCode::SERVICE_UNAVAILABLE, Code::CONSUMER, text)
            };
            visible.map(Some).ok_or_else(unknown)
        }
        token => covered(parts, token).await.map(|(_, lsn)| lsn),
    }
}

/// The first record there is, here or in the archive.
async fn earliest(parts: &MysqlParts) -> Result<Option<Lsn>, Refused> {
    let first = parts.log.reader().first_lsn();
    match (first.filter(|&first| first > Lsn::FIRST), &parts.archived) {
        (Some(first), Some(archived)) => {
            let catalog = archived.archive.look().await.map_err(not_archived)?;
            Ok(Some(catalog.begins(first)))
        }
        _ => Ok(first),
    }
}

fn not_archived(error: archive::Error) -> Refused {
    Refused::new(StatusCode::SERVICE_UNAVAILABLE, error.code(), causes(&error))
}

/// A place is a number. Where a person had the cluster go on without some records, others have their numbers: the token
/// that was acknowledged says whether that is so.
async fn goes_on(parts: &MysqlParts, known: Consumer) -> Result<Consumer, Refused> {
    let Some(text) = &known.token else { return Ok(known) };
    if text == UNFINISHED {
        let text = format!(
            "consumer {} has not acknowledged the end of its snapshot: pass --snapshot \
             (snapshot=true) for a new one",
            known.name
        );
        return Err(Refused::new(StatusCode::CONFLICT, Code::FEED_SNAPSHOT, text));
    }
    parts.token(text).map_err(|error| Refused::new(StatusCode::GONE, error.code(), error))?;
    Ok(known)
}

/// The last record that a token covers. It is visible here.
async fn covered(parts: &MysqlParts, text: &str) -> Result<(Token, Option<Lsn>), Refused> {
    let token = parts
        .token(text)
        .map_err(|error| Refused::new(StatusCode::BAD_REQUEST, error.code(), error))?;
    let reader = parts.log.reader().clone();
    let finding = tokio::task::spawn_blocking(move || {
        let found = reader.find(&Find::Timestamp(token.timestamp))?;
        let record = found.map(|lsn| reader.record_at(lsn)).transpose()?.flatten();
        Ok::<_, wal::Error>(record.map(|record| (record.lsn, record.timestamp)))
    });
    let found = match (finding.await.map_err(|_| broken_off())?, &parts.archived) {
        (Ok(found), _) => found,
        // Older than this log.
        (Err(wal::Error::Gone { .. }), Some(archived)) => {
            Some(archived.archive.find(token.timestamp).await.map_err(not_archived)?)
        }
        (Err(error), _) => {
            let code = plimsoll_node::explain::of_log(&error);
            return Err(Refused::new(StatusCode::INTERNAL_SERVER_ERROR, code, causes(&error)));
        }
    };
    let late = || {
        let text = format!(
            "{} has not yet received the transactions that this token covers",
            parts.config.name
        );
        Refused::new(StatusCode::SERVICE_UNAVAILABLE, Code::REPLICA_LATE, text)
    };
    // The first record of that time or a later one: an earlier time is covered by the one before.
    let (lsn, timestamp) = found.ok_or_else(late)?;
    let covered = if timestamp == token.timestamp { Some(lsn) } else { lsn.previous() };
    let visible = parts.log.progress().borrow().visible;
    if covered > visible { Err(late()) } else { Ok((token, covered)) }
}

/// From the feed to the socket, until either ends. `busy` keeps the connection from counting as idle.
async fn hand_on(mut feed: Feed, mut write: DuplexStream, _busy: Arc<Busy>) {
    let mut nothing = [0];
    loop {
        let chunk = tokio::select! {
            chunk = feed.chunks.recv() => chunk,
            // Returns when the response is dropped, also while the feed has nothing to write.
            _ = write.read(&mut nothing) => None,
        };
        let Some(chunk) = chunk else { return };
        let (chunk, last) = match chunk {
            Ok(chunk) => (chunk, false),
            Err(error) => {
                let why = json!({ "error": causes(&error), "code": error.code() });
                (Bytes::from(format!("{why}\n")), true)
            }
        };
        for piece in chunk.chunks(BUFFER) {
            let taken = tokio::time::timeout(TAKEN_WITHIN, write.write_all(piece)).await;
            if !matches!(taken, Ok(Ok(()))) {
                return;
            }
        }
        if last {
            return;
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Offset")]
pub(crate) struct Acknowledged {
    token: String,
}

/// Durable when it is answered.
pub(super) async fn acknowledge(
    State(parts): State<MysqlParts>,
    Path(consumer): Path<String>,
    body: Result<Json<Acknowledged>, JsonRejection>,
) -> Response {
    let done = async {
        let name = name(consumer)?;
        let Json(Acknowledged { token }) = body.map_err(|error| bad(error.body_text()))?;
        let (token, lsn) = covered(&parts, &token).await?;
        let lsn = lsn.ok_or_else(|| bad("this token is older than the first record of the log"))?;
        let ask = ConsumerAsk::Acknowledge { name, lsn, token: token.to_string() };
        let now = parts.link.consumer(ask).await.map_err(no_answer)?;
        now.into_iter().next().ok_or_else(broken_off)
    };
    done.await
        .map_or_else(Refused::into_response, |consumer: Consumer| Json(consumer).into_response())
}

pub(super) async fn list(State(parts): State<MysqlParts>) -> Response {
    match parts.link.consumer(ConsumerAsk::List).await {
        Ok(consumers) => Json(json!({ "consumers": consumers })).into_response(),
        Err(error) => no_answer(error).into_response(),
    }
}

pub(super) async fn remove(
    State(parts): State<MysqlParts>,
    Path(consumer): Path<String>,
) -> Response {
    let done = async {
        let name = name(consumer)?;
        parts.link.consumer(ConsumerAsk::Remove { name }).await.map_err(no_answer)
    };
    done.await.map_or_else(Refused::into_response, |_| StatusCode::NO_CONTENT.into_response())
}

fn name(text: String) -> Result<ConsumerName, Refused> {
    ConsumerName::new(text)
        .map_err(|error| Refused::new(StatusCode::BAD_REQUEST, Code::CONSUMER, error))
}

fn bad(why: impl ToString) -> Refused {
    Refused::new(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why)
}
