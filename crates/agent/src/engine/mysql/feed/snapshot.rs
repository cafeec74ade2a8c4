//! `GET /v1/changes` with a snapshot: the existing rows, and then the changes after them.
//!
//! A reader that has some rows already first gets their changes up to the snapshot.

use std::time::Duration;

use axum::http::StatusCode;
use plimsoll_mysql_backend::feed::foreign_keys::Attempt;
use plimsoll_mysql_backend::feed::snapshot::{CatchUp, Cursor, Lines};
use plimsoll_mysql_backend::feed::{Feed, await_definitions};
use plimsoll_mysql_backend::snapshot::{Contents, Error};
use plimsoll_node::cluster::{ConsumerName, causes};
use plimsoll_node::explain::Code;
use plimsoll_node::token::Token;
use plimsoll_replication::report::{ConsumerAsk, MemberRole, Subscription};
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::task::spawn_blocking;
use wal::{Body, LogReader, Lsn, Timestamp};

use super::request::{Refused, Request, broken_off, no_answer, unmatched};
use super::rows::{Chunks, Rows};
use super::start::UNFINISHED;
use crate::engine::mysql::definitions;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::snapshot::open::{Opened, open};
use crate::engine::mysql::snapshot::position::logged;

/// Each snapshot scans tables, and keeps the server from purging undo logs.
static SNAPSHOTS: Semaphore = Semaphore::const_new(4);
/// For the snapshot's last record to be known as committed.
const COMMITTED_SOON: Duration = Duration::from_secs(10);
const FREE_EVERY: Duration = Duration::from_millis(100);

/// What the reader has.
pub(super) enum Start {
    /// Nothing. A `cursor` makes the snapshot resumable.
    New { consumer: Option<(ConsumerName, Subscription)>, cursor: Option<Cursor> },
    /// All tables but those of `snapshot_tables`, as of the record `after`.
    Added { after: Option<Lsn>, cursor: Cursor, attempt: Attempt },
    /// The rows before the cursor, as of the record `after`.
    Resumed { after: Option<Lsn>, cursor: Cursor },
}

impl Start {
    /// `token` is the snapshot's.
    fn attempt(&self, has_destination: bool, token: &Token) -> Attempt {
        match self {
            _ if !has_destination => Attempt::Plain,
            Start::New { cursor, .. } => {
                cursor.as_ref().map_or(Attempt::Plain, |it| Attempt::First(it.token(token)))
            }
            Start::Added { attempt, .. } => attempt.clone(),
            Start::Resumed { .. } => Attempt::Resumed,
        }
    }
}

pub(super) async fn begin(
    parts: &MysqlParts,
    request: Request,
    start: Start,
) -> Result<Feed, Refused> {
    let name = &parts.config.name;
    let unavailable = |why: String| refused(&Error::Unavailable(why));
    if parts.config.server().is_none() {
        return Err(unavailable(format!("{name} is a witness; use the agent of a server")));
    }
    let permit = SNAPSHOTS.try_acquire();
    let permit =
        permit.map_err(|_| unavailable(format!("{name} is already reading 4 snapshots")))?;
    if let Start::New { consumer: Some((name, _)), .. } = &start
        && parts.config.spool.is_some()
        && !request.options.sql
    {
        Box::pin(skip_backlog(parts, name)).await;
    }
    if !matches!(start, Start::Resumed { .. }) {
        let (log, ask) = (parts.log.reader().clone(), definitions::asker(parts));
        let anew = matches!(start, Start::Added { .. });
        let waiting = spawn_blocking(move || await_definitions(&log, &ask, anew));
        waiting.await.map_err(|_| broken_off())?;
    }
    let (rows, attempt) = Box::pin(prepare(parts, &request, &start, permit)).await?;
    if let Start::New { consumer: Some((name, subscription)), .. } = start {
        hold_log(parts, name.clone(), subscription, rows.lsn).await?;
        // A destination keeps the rows of an interrupted snapshot, so it needs the changes since then. A reader with an
        // index stores the token itself, once it has created that.
        if let Attempt::First(token) = attempt
            && !request.options.shape.describe_cascades
        {
            let ask = ConsumerAsk::Acknowledge { name, lsn: rows.lsn, token };
            parts.link.consumer(ask).await.map_err(no_answer)?;
        }
    }
    let (sender, chunks) = mpsc::channel(1);
    let (parts, is_resumable) = (parts.clone(), rows.is_resumable);
    tokio::spawn(Box::pin(async move {
        tokio::select! {
            () = sender.closed() => {}
            ended = Box::pin(send(&parts, rows, request, &sender)) => {
                if let Err(Refused { status, code, text }) = ended {
                    let mut line = json!({ "error": text, "code": code });
                    if is_resumable && status == StatusCode::SERVICE_UNAVAILABLE {
                        line["retry"] = true.into();
                    }
                    let _ = sender.send(Ok(format!("{line}\n").into())).await;
                }
            }
        }
    }));
    Ok(Feed { chunks })
}

/// Frees the log of an abandoned snapshot while capture catches up. On a small disk, capture would otherwise wait for the
/// new snapshot, and that for capture.
async fn skip_backlog(parts: &MysqlParts, name: &ConsumerName) {
    let is_abandoned = parts.view.borrow().as_ref().is_some_and(|view| {
        let consumer = view.consumers.iter().find(|consumer| consumer.name == *name);
        consumer.is_some_and(|consumer| consumer.token.as_deref() == Some(UNFINISHED))
    });
    let freeing = async {
        loop {
            tokio::time::sleep(FREE_EVERY).await;
            let Some(lsn) = parts.log.visible().borrow().and_then(Lsn::previous) else { continue };
            let (name, token) = (name.clone(), UNFINISHED.to_owned());
            // The next one repeats it.
            let _ = parts.link.consumer(ConsumerAsk::Acknowledge { name, lsn, token }).await;
        }
    };
    let snapshot = parts.snapshot();
    if is_abandoned {
        // If capture does not catch up in time, opening the snapshot fails, and the reader tries again.
        tokio::select! {
            _ = logged(&snapshot) => {}
            () = freeing => {}
        }
    }
}

/// Opens a snapshot that is not older than the reader's position.
async fn prepare(
    parts: &MysqlParts,
    request: &Request,
    start: &Start,
    permit: SemaphorePermit<'static>,
) -> Result<(Rows, Attempt), Refused> {
    let (after, cursor) = match start {
        Start::New { cursor, .. } => (None, cursor.clone()),
        Start::Added { after, cursor, .. } | Start::Resumed { after, cursor } => {
            (Some(*after), Some(cursor.clone()))
        }
    };
    if after.is_some() && parts.shared.now().role == MemberRole::Replica {
        let (visible, mut applied) = (*parts.log.visible().borrow(), parts.applied.watch());
        let current = applied.wait_for(|applied| applied.map(|(lsn, _)| lsn) >= visible);
        let _ = tokio::time::timeout(COMMITTED_SOON, current).await;
    }
    let failed = |error: Error| refused(&error);
    let Opened { lsn, timestamp, catalog, mut copy, .. } =
        Box::pin(open(&parts.snapshot(), Contents::Tables)).await.map_err(failed)?;
    let (token, lsn) = position(parts, lsn, timestamp).await.map_err(failed)?;
    if after.flatten() > Some(lsn) {
        let why = format!("{} has not applied the consumer's position yet", parts.config.name);
        return Err(failed(Error::Unavailable(why)));
    }
    let options = &request.options;
    if !request.allow_missing && !matches!(start, Start::Resumed { .. }) {
        options.refusal(&catalog, cursor.as_ref()).map_or(Ok(()), |why| Err(unmatched(why)))?;
        if after.is_none() {
            request.check(parts, Some(lsn)).await?;
        }
    }
    if after.is_none() {
        request.check_topics(parts, Some(lsn)).await?;
    }
    let (log, definitions) = (parts.log.reader().clone(), definitions::for_feed(parts));
    let (own, resumed) = (options.clone(), after.zip(cursor.clone()));
    let first = start.attempt(options.has_destination, &token);
    let attempt = first.clone();
    let reading = spawn_blocking(move || match resumed {
        Some((after, cursor)) => {
            let mut catch_up = CatchUp::new(&log, (after, lsn), cursor, &own, definitions);
            catch_up.attempt = attempt;
            (Some(catch_up), Default::default())
        }
        None => {
            definitions.advance(lsn);
            let warnings = own.warnings(&definitions);
            (None, (warnings, own.cascades(&definitions, (token.cluster, lsn), &attempt)))
        }
    });
    let (catch_up, before_rows) = reading.await.map_err(|_| broken_off())?;
    let cursor = catch_up.as_ref().map(|catch_up| catch_up.cursor().clone()).or(cursor);
    let is_resumable = cursor.is_some();
    let preparing = Lines::prepare(copy.outside(), catalog, (token, lsn), options, cursor);
    let (mut lines, tables) = Box::pin(preparing).await.map_err(failed)?;
    (lines.warnings, lines.cascades) = before_rows;
    let changes = match after {
        Some(after) => Some(request.open(parts, after, catch_up).await?),
        None => None,
    };
    Ok((Rows { lsn, changes, lines, tables, copy, is_resumable, _permit: permit }, first))
}

fn refused(error: &Error) -> Refused {
    let passes = [Code::SEED_INTERRUPTED, Code::SEED_CHANGED].contains(&error.code());
    let status = if passes { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::CONFLICT };
    Refused::new(status, Code::FEED_SNAPSHOT, causes(error))
}

/// The last committed record that has the snapshot's data. It is never the log's first: see [`hold_log`].
async fn position(
    parts: &MysqlParts,
    lsn: Lsn,
    timestamp: Timestamp,
) -> Result<(Token, Lsn), Error> {
    let late = || Error::Unavailable(format!("the snapshot's record, LSN {lsn}, is not committed"));
    let (mut visible, second) = (parts.log.visible(), Lsn::FIRST.next());
    let committed = visible.wait_for(|visible| *visible >= Some(lsn.max(second)));
    let committed = tokio::time::timeout(COMMITTED_SOON, committed).await;
    let visible = committed.ok().and_then(|visible| *visible.ok()?).ok_or_else(late)?;
    let log = parts.log.reader().clone();
    let found = spawn_blocking(move || before_next_change(&log, (lsn, timestamp), visible)).await;
    found.map_err(|_| late())??.filter(|(_, lsn)| *lsn >= second).ok_or_else(late)
}

/// Skips the records without data, so that the token is not older than the log. `None` if `at` was replaced.
fn before_next_change(
    log: &LogReader,
    mut at: (Lsn, Timestamp),
    visible: Lsn,
) -> Result<Option<(Token, Lsn)>, wal::Error> {
    if log.record_at(at.0)?.is_some_and(|record| record.timestamp != at.1) {
        return Ok(None);
    }
    let (next, mut cursor) = (at.0.next(), log.cursor(at.0.next())?);
    'frames: while let Some(frame) = cursor.next_frame(visible)? {
        for record in
            frame.records()?.iter().filter(|record| (next..=visible).contains(&record.lsn))
        {
            if matches!(record.body, Body::Transaction(_) | Body::Chunk(_) | Body::ChunkEnd(_)) {
                break 'frames;
            }
            at = (record.lsn, record.timestamp);
        }
    }
    let ((lsn, timestamp), cluster) = (at, log.cluster());
    let epoch = log.epochs().into_iter().find(|end| end.lsn >= lsn).map(|end| end.epoch);
    Ok(epoch.map(|epoch| (Token { cluster, epoch, timestamp }, lsn)))
}

/// Puts the consumer just before `lsn`, marked as [`UNFINISHED`]. Acknowledging the snapshot removes the mark.
async fn hold_log(
    parts: &MysqlParts,
    name: ConsumerName,
    subscription: Subscription,
    lsn: Lsn,
) -> Result<(), Refused> {
    let ask = async |ask| parts.link.consumer(ask).await.map_err(no_answer);
    let (lsn, subscription) = (lsn.previous().unwrap_or(lsn), Some(subscription));
    let open = ConsumerAsk::Open { name: name.clone(), behind: lsn.previous(), subscription };
    // The target of a SQL feed may refuse this snapshot, and still need the log from an earlier offset.
    if ask(open).await?.first().is_some_and(|known| known.token.is_some()) {
        return Ok(());
    }
    ask(ConsumerAsk::Acknowledge { name, lsn, token: UNFINISHED.to_owned() }).await.map(drop)
}

async fn send(
    parts: &MysqlParts,
    mut rows: Rows,
    request: Request,
    to: &Chunks,
) -> Result<(), Refused> {
    let lsn = rows.lsn;
    let is_new = rows.changes.is_none();
    if let Some(changes) = rows.changes.take()
        && !forward(changes, to).await
    {
        return Ok(());
    }
    Box::pin(rows.send(is_new, to)).await.map_err(|error| refused(&error))?;
    forward(request.open(parts, Some(lsn), None).await?, to).await;
    Ok(())
}

/// Returns whether the feed has reached its end, which a catch-up marks with an empty chunk.
async fn forward(mut feed: Feed, to: &Chunks) -> bool {
    while let Some(chunk) = feed.chunks.recv().await {
        if chunk.as_ref().is_ok_and(|lines| lines.is_empty()) {
            return true;
        }
        if to.send(chunk).await.is_err() {
            break;
        }
    }
    false
}
