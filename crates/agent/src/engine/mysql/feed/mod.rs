//! Opens the change feed, and stores the offsets of its named consumers.
//!
//! `query` has a request's options, `start` decides where it begins, and `snapshot` sends existing rows first. Remote
//! readers come through `http/feed.rs`, and one in this process through `own`.

mod backlog;
mod catalog;
pub(crate) mod commit_times;
pub(crate) mod end;
mod from_binlog;
pub(crate) mod own;
pub(crate) mod query;
pub(crate) mod request;
mod rows;
mod snapshot;
mod start;

use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::http::StatusCode;
use bytes::Bytes;
use plimsoll_mysql_backend::feed::binlog_start::BinlogStart;
use plimsoll_mysql_backend::feed::foreign_keys::Attempt;
use plimsoll_mysql_backend::feed::snapshot::{Cursor, Options};
use plimsoll_mysql_backend::feed::{self, Feed};
use plimsoll_node::cluster::{ConsumerName, causes};
use plimsoll_node::cut::Cut;
use plimsoll_node::explain::Code;
use plimsoll_node::token::Token;
use plimsoll_replication::report::{Consumer, ConsumerAsk, FeedStart, Subscription};
use serde_json::json;
use wal::{Find, Lsn, Timestamp};

use self::query::Asked;
use self::request::{Refused, bad, broken_off, no_answer};
use self::snapshot::Start;
use self::start::{Begin, UNFINISHED, decide};
use super::parts::MysqlParts;

/// Lines from a consumer's offset on, or from `from` on.
pub(crate) async fn begin(
    parts: &MysqlParts,
    asked: Result<Query<Asked>, QueryRejection>,
    hash_key: Option<&[u8]>,
) -> Result<Feed, Refused> {
    let Query(asked) = asked.map_err(|error| bad(error.body_text()))?;
    let request = asked.request(hash_key)?;
    let Options { tables, added, sql, has_destination, .. } = request.options.clone();
    let wanted = asked.wanted(&request.options.shape.masks);
    let name = asked.consumer.map(name).transpose()?;
    let known = match name.clone() {
        Some(name) => find(parts, name).await?,
        None => None,
    };
    let (begin, subscription) = decide(known.as_ref(), &wanted)
        .map_err(|why| Refused::new(StatusCode::CONFLICT, Code::CONSUMER_OPTIONS, why))?;
    let (after, mut cursor) = match (begin, &known) {
        (Begin::Snapshot, _) => {
            let cursor = (asked.resumable || has_destination)
                .then(|| Cursor::new(&tables, added.as_ref(), true));
            let start = Start::New { consumer: name.map(|name| (name, subscription)), cursor };
            return Box::pin(snapshot::begin(parts, request, start)).await;
        }
        (Begin::Resume, Some(known)) => (known.acknowledged, goes_on(parts, known)?),
        _ => position_of(parts, name.as_ref(), asked.from.as_deref()).await?,
    };
    let is_unfit = |cursor: &Cursor| sql || !cursor.fits(&tables, added.as_ref());
    // The cursor may have passed the tables that are to be read again.
    let reads_again = added.is_some() && asked.from.is_some() && name.is_some();
    if has_destination
        && cursor.as_ref().is_some_and(|it| reads_again || wanted.changes_filters && is_unfit(it))
    {
        // A destination misses no change, so it can be sent all rows again.
        cursor = Some(Cursor::new(&tables, added.as_ref(), true));
    }
    if cursor.as_ref().is_some_and(is_unfit) {
        let text = "this position is within an unfinished snapshot: resume it in JSON, with the same \
                    --tables and --snapshot-tables (tables= and snapshot_tables=)";
        return Err(Refused::new(StatusCode::CONFLICT, Code::FEED_SNAPSHOT, text));
    }
    Box::pin(backlog::check(parts, &request.options, after)).await?;
    // A table that is dropped later does not stop a consumer.
    let has_new_filters = known.as_ref().is_none_or(|known| {
        known.subscription.as_ref().is_some_and(|old| old.filters != subscription.filters)
    });
    if has_new_filters && cursor.is_none() {
        request.check(parts, after).await?;
    }
    request.check_topics(parts, after).await?;
    let is_token =
        |from: &String| wanted.start == Some(FeedStart::Position) && !Cut::is_meant(from);
    let from = asked.from.filter(is_token);
    if let Some(name) = name {
        store(parts, name, subscription, after, from.clone()).await?;
    }
    let start = match (cursor, &added) {
        (Some(cursor), _) => Start::Resumed { after, cursor },
        (None, Some(_)) => {
            let cursor = Cursor::new(&tables, added.as_ref(), false);
            let attempt = attempt(parts, (known, from), after, &cursor).await;
            Start::Added { after, cursor, attempt }
        }
        (None, None) => return request.open(parts, after, None).await,
    };
    Box::pin(snapshot::begin(parts, request, start)).await
}

/// Of a snapshot of added tables, which starts at the token `from`, or else at the consumer's position.
async fn attempt(
    parts: &MysqlParts,
    (known, from): (Option<Consumer>, Option<String>),
    after: Option<Lsn>,
    cursor: &Cursor,
) -> Attempt {
    let (lsn, stored) = known.map(|it| (it.acknowledged, it.token)).unwrap_or_default();
    let unfinished = stored.as_deref().and_then(|text| Cursor::split(text).ok()?.1);
    // The same command again, with its `from`.
    if unfinished.is_some_and(|it| it.has_filters_of(cursor)) {
        return Attempt::Resumed;
    }
    let token = from.or(stored.filter(|_| lsn == after)).and_then(|text| parts.token(&text).ok());
    let token = match token {
        None => token_at(parts, after).await,
        token => token,
    };
    token.map_or(Attempt::Plain, |token| Attempt::First(cursor.token(&token)))
}

/// `None` if this member's log lacks the record.
async fn token_at(parts: &MysqlParts, lsn: Option<Lsn>) -> Option<Token> {
    let (log, lsn) = (parts.log.reader().clone(), lsn?);
    let reading = tokio::task::spawn_blocking(move || {
        let (epoch, timestamp) =
            (log.point_at(lsn).ok()??.epoch, log.record_at(lsn).ok()??.timestamp);
        Some(Token { cluster: log.cluster(), epoch, timestamp })
    });
    reading.await.ok()?
}

async fn find(parts: &MysqlParts, name: ConsumerName) -> Result<Option<Consumer>, Refused> {
    let ask = ConsumerAsk::Find { name, delivered: None };
    Ok(parts.link.consumer(ask).await.map_err(no_answer)?.pop())
}

/// The record that `from` names, and its unfinished snapshot.
async fn position_of(
    parts: &MysqlParts,
    name: Option<&ConsumerName>,
    from: Option<&str>,
) -> Result<(Option<Lsn>, Option<Cursor>), Refused> {
    let from = from.ok_or_else(|| match name {
        Some(name) => {
            let text = format!("consumer {name} is new: pass from=TOKEN, earliest or latest");
            Refused::new(StatusCode::NOT_FOUND, Code::CONSUMER, text)
        }
        None => bad("pass from=TOKEN, earliest or latest, or snapshot=true"),
    })?;
    if let Some(start) = BinlogStart::parse(from) {
        return Ok((Some(from_binlog::find(parts, &start).await?), None));
    }
    let (position, cursor) =
        if Cut::is_meant(from) { (from, None) } else { Cursor::split(from).map_err(bad)? };
    Ok((start_after(parts, position).await?, cursor))
}

/// Creates the consumer at `behind`, or moves its offset back there. Only an acknowledgement moves it forward.
async fn store(
    parts: &MysqlParts,
    name: ConsumerName,
    subscription: Subscription,
    behind: Option<Lsn>,
    token: Option<String>,
) -> Result<(), Refused> {
    let ask = async |ask| parts.link.consumer(ask).await.map_err(no_answer);
    let open = ConsumerAsk::Open { name: name.clone(), behind, subscription: Some(subscription) };
    let is_there = ask(open).await?.first().ok_or_else(broken_off)?.acknowledged == behind;
    if let Some((lsn, token)) = behind.zip(token).filter(|_| is_there) {
        ask(ConsumerAsk::Acknowledge { name, lsn, token }).await?;
    }
    Ok(())
}

/// The record after which a feed begins.
async fn start_after(parts: &MysqlParts, from: &str) -> Result<Option<Lsn>, Refused> {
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
        cut if Cut::is_meant(cut) => last_within(parts, cut.parse::<Cut>().map_err(bad)?.0).await,
        token => covered(parts, token).await.map(|(_, lsn)| lsn),
    }
}

/// The first record there is, here or in the archive.
async fn earliest(parts: &MysqlParts) -> Result<Option<Lsn>, Refused> {
    let first = parts.log.reader().first_lsn();
    match (first.filter(|&first| first > Lsn::FIRST), &parts.archived) {
        (Some(first), Some(archived)) => {
            let catalog = archived.archive.catalog().await.map_err(not_archived)?;
            Ok(Some(catalog.begins(first)))
        }
        _ => Ok(first),
    }
}

fn not_archived(error: plimsoll_node::Error) -> Refused {
    Refused::new(StatusCode::SERVICE_UNAVAILABLE, error.code(), causes(&error))
}

/// An offset is an LSN. If an operator made the cluster continue without some records, their LSNs were reused; the
/// acknowledged token detects that. Returns the consumer's unfinished snapshot.
fn goes_on(parts: &MysqlParts, known: &Consumer) -> Result<Option<Cursor>, Refused> {
    let Some(text) = &known.token else { return Ok(None) };
    if text == UNFINISHED {
        let text = format!(
            "consumer {} has not acknowledged the end of its snapshot: pass --snapshot \
             (snapshot=true) for a new one",
            known.name
        );
        return Err(Refused::new(StatusCode::CONFLICT, Code::FEED_SNAPSHOT, text));
    }
    let (position, cursor) = Cursor::split(text).map_err(bad)?;
    parts
        .token(position)
        .map_err(|error| Refused::new(StatusCode::GONE, error.code, error.text))?;
    Ok(cursor)
}

/// The last record that a token covers. It is visible here.
async fn covered(parts: &MysqlParts, text: &str) -> Result<(Token, Option<Lsn>), Refused> {
    let token = parts
        .token(text)
        .map_err(|error| Refused::new(StatusCode::BAD_REQUEST, error.code, error.text))?;
    Ok((token, last_within(parts, token.timestamp).await?))
}

/// The last record with this timestamp or a lower one. It is visible here.
async fn last_within(parts: &MysqlParts, wanted: Timestamp) -> Result<Option<Lsn>, Refused> {
    let reader = parts.log.reader().clone();
    let finding = tokio::task::spawn_blocking(move || {
        let found = reader.find(&Find::Timestamp(wanted))?;
        let record = found.map(|lsn| reader.record_at(lsn)).transpose()?.flatten();
        Ok::<_, wal::Error>(record.map(|record| (record.lsn, record.timestamp)))
    });
    let found = match (finding.await.map_err(|_| broken_off())?, &parts.archived) {
        (Ok(found), _) => found,
        // Older than this log.
        (Err(wal::Error::Gone { .. }), Some(archived)) => {
            Some(archived.archive.find(wanted).await.map_err(not_archived)?)
        }
        (Err(error), _) => {
            let code = plimsoll_node::explain::of_log(&error);
            let status = match error {
                wal::Error::Gone { .. } => StatusCode::GONE,
                _ => StatusCode::INTERNAL_SERVER_ERROR,
            };
            return Err(Refused::new(status, code, causes(&error)));
        }
    };
    let late = || {
        let text = format!(
            "{} has not yet received the transactions up to this token or timestamp",
            parts.config.name
        );
        Refused::new(StatusCode::SERVICE_UNAVAILABLE, Code::REPLICA_LATE, text)
    };
    let visible = parts.log.progress().borrow().visible;
    let found = found.filter(|(lsn, _)| Some(*lsn) <= visible).ok_or_else(late)?;
    Ok(Cut(wanted).last_record(found))
}

/// The line that says why a feed has ended.
pub(crate) fn last_line(error: feed::Error) -> Bytes {
    format!("{}\n", json!({ "error": causes(&error), "code": error.code() })).into()
}

/// Stores a consumer's offset durably. Without a token the offset stays, and the consumer counts as running.
pub(crate) async fn acknowledge(
    parts: &MysqlParts,
    consumer: String,
    token: Option<String>,
) -> Result<Consumer, Refused> {
    let name = name(consumer)?;
    let ask = match token {
        Some(token) => {
            let (position, cursor) = Cursor::split(&token).map_err(bad)?;
            let (token, lsn) = covered(parts, position).await?;
            let token = cursor.map_or_else(|| token.to_string(), |cursor| cursor.token(&token));
            let too_old = || bad("this token is older than the first record of the log");
            ConsumerAsk::Acknowledge { name, lsn: lsn.ok_or_else(too_old)?, token }
        }
        None => {
            let text = format!("there is no consumer {name}; open its feed first");
            let known = find(parts, name.clone()).await?;
            let known =
                known.ok_or_else(|| Refused::new(StatusCode::CONFLICT, Code::CONSUMER, text))?;
            ConsumerAsk::Open { name, behind: known.acknowledged, subscription: None }
        }
    };
    let now = parts.link.consumer(ask).await.map_err(no_answer)?;
    now.into_iter().next().ok_or_else(broken_off)
}

/// Notes how far a consumer has delivered the changes, for its lag alone.
pub(crate) async fn note_delivered(
    parts: &MysqlParts,
    consumer: String,
    token: &str,
) -> Result<Consumer, Refused> {
    let name = name(consumer)?;
    let (position, _) = Cursor::split(token).map_err(bad)?;
    let delivered = Some(covered(parts, position).await?.0.timestamp);
    let text = format!("there is no consumer {name}; open its feed first");
    let found = parts.link.consumer(ConsumerAsk::Find { name, delivered }).await;
    let found = found.map_err(no_answer)?.pop();
    found.ok_or_else(|| Refused::new(StatusCode::CONFLICT, Code::CONSUMER, text))
}

pub(crate) fn name(text: String) -> Result<ConsumerName, Refused> {
    ConsumerName::new(text)
        .map_err(|error| Refused::new(StatusCode::BAD_REQUEST, Code::CONSUMER, error))
}
