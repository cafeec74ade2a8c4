//! `GET /v1/changes?snapshot=true`: the existing rows, and then the changes after them.

use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use plimsoll_mysql_backend::feed::snapshot::{Lines, Options};
use plimsoll_mysql_backend::feed::{self, Feed};
use plimsoll_mysql_backend::snapshot::{Contents, Error, Table};
use plimsoll_node::cluster::{ConsumerName, causes};
use plimsoll_node::explain::Code;
use plimsoll_node::token::Token;
use plimsoll_replication::report::{Consumer, ConsumerAsk};
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::task::spawn_blocking;
use wal::{Body, LogReader, Lsn, Timestamp};

use super::feed_request::{Refused, Request, UNFINISHED, no_answer};
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::snapshot::copy::Copy;
use crate::engine::mysql::snapshot::open::{Opened, open};

/// Each snapshot scans tables, and keeps the server from purging undo logs.
static SNAPSHOTS: Semaphore = Semaphore::const_new(4);
/// Rows that are read at a time (I14).
const BATCH_BYTES: usize = 1 << 20;
/// For the snapshot's last record to be known as committed.
const COMMITTED_SOON: Duration = Duration::from_secs(10);

type Chunks = mpsc::Sender<Result<Bytes, feed::Error>>;

/// `consumer` is the named consumer, and its state if it exists.
pub(super) async fn begin(
    parts: &MysqlParts,
    request: Request,
    consumer: Option<(ConsumerName, Option<Consumer>)>,
) -> Result<Feed, Refused> {
    let name = &parts.config.name;
    let unavailable = |why: String| refused(&Error::Unavailable(why));
    if parts.config.server().is_none() {
        return Err(unavailable(format!("{name} is a witness; use the agent of a server")));
    }
    let permit = SNAPSHOTS.try_acquire();
    let permit =
        permit.map_err(|_| unavailable(format!("{name} is already reading 4 snapshots")))?;
    let options = Options {
        tables: request.tables.clone(),
        sql: request.sql,
        convert_charsets: request.convert_charsets,
    };
    let prepared = async {
        let Opened { lsn, timestamp, catalog, mut copy, .. } =
            Box::pin(open(&parts.verify(), Contents::Tables)).await?;
        let at = position(parts, lsn, timestamp).await?;
        let (lines, tables) = Lines::prepare(copy.outside(), catalog, at, &options).await?;
        Ok((at.1, Rows { lines, tables, copy, _permit: permit }))
    };
    let (lsn, rows) = Box::pin(prepared).await.map_err(|error: Error| refused(&error))?;
    if let Some((name, known)) = consumer {
        hold_log(parts, name, known, lsn).await?;
    }
    let (sender, chunks) = mpsc::channel(1);
    let parts = parts.clone();
    tokio::spawn(Box::pin(async move {
        tokio::select! {
            () = sender.closed() => {}
            ended = Box::pin(send(&parts, rows, request, lsn, &sender)) => {
                if let Err(Refused { code, text, .. }) = ended {
                    let line = json!({ "error": text, "code": code });
                    let _ = sender.send(Ok(format!("{line}\n").into())).await;
                }
            }
        }
    }));
    Ok(Feed { chunks })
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
    known: Option<Consumer>,
    lsn: Lsn,
) -> Result<(), Refused> {
    let ask = async |ask| parts.link.consumer(ask).await.map_err(no_answer);
    match known {
        Some(known) if known.token.is_some() && known.acknowledged < Some(lsn) => return Ok(()),
        Some(_) => drop(ask(ConsumerAsk::Remove { name: name.clone() }).await?),
        None => {}
    }
    let lsn = lsn.previous().unwrap_or(lsn);
    ask(ConsumerAsk::Open { name: name.clone(), behind: lsn.previous() }).await?;
    ask(ConsumerAsk::Acknowledge { name, lsn, token: UNFINISHED.to_owned() }).await.map(drop)
}

/// An open snapshot.
struct Rows {
    lines: Lines,
    tables: Vec<Table>,
    copy: Copy,
    _permit: SemaphorePermit<'static>,
}

impl Rows {
    /// The last line is sent only when the log has shown that the rows were the snapshot's.
    async fn send(self, to: &Chunks) -> Result<(), Error> {
        let Rows { mut lines, tables, copy, _permit } = self;
        let ((batches, mut received), sender) = (mpsc::channel(1), to.clone());
        let writing = spawn_blocking(move || {
            let mut chunk = lines.start();
            while sender.blocking_send(Ok(chunk.into())).is_ok()
                && let Some(batch) = received.blocking_recv()
            {
                chunk = lines.rows(batch)?;
            }
            Ok::<_, Error>(lines.end())
        });
        let read = Box::pin(copy.run(&tables, 1, BATCH_BYTES, batches)).await;
        let end = writing.await.map_err(|error| Error::Failed(error.to_string()))??;
        read?;
        let _ = to.send(Ok(end.into())).await;
        Ok(())
    }
}

async fn send(
    parts: &MysqlParts,
    rows: Rows,
    request: Request,
    lsn: Lsn,
    to: &Chunks,
) -> Result<(), Refused> {
    rows.send(to).await.map_err(|error| refused(&error))?;
    let mut feed = request.open(parts, Some(lsn)).await?;
    while let Some(chunk) = feed.chunks.recv().await
        && to.send(chunk).await.is_ok()
    {}
    Ok(())
}
