//! Applies a chunked transaction by reading the log again.
//!
//! Some chunks cannot be executed as they arrive: XA rows wait for XA COMMIT, and a ROLLBACK would not undo
//! CREATE TABLE … SELECT or non-transactional changes if the last chunk never came. One chunk is in memory at a
//! time (I14).

use std::collections::VecDeque;

use plimsoll_mysql::binlog::begins_transaction;
use plimsoll_mysql::server::Session;
use plimsoll_node::config::ServerConfig;
use wal::{Body, Cursor, LogReader, Lsn, Record};

use super::sender::Sender;
use super::sender::Target;
use super::worker::Worker;
use crate::apply::plan::changes::Changes;
use crate::apply::plan::packet::PacketLimit;
use crate::apply::plan::pieces::Run;
use crate::apply::{Error, Format};

/// The most that [`Worker::unchunked`] holds in memory, whatever `max_allowed_packet` allows (I14).
const WHOLE_MAX: usize = 64 << 20;

const INCOMPLETE: Error =
    Error::Malformed { what: "a chunked transaction is incomplete in the log" };

impl Worker<'_> {
    /// Executes the rows and statements of `changes` in the open transaction.
    pub async fn send_rows(&mut self, changes: &Changes) -> Result<(), Error> {
        self.send_all(&[changes]).await
    }

    /// The chunked transaction that begins at `first`, in memory, if one BINLOG statement can carry it.
    pub async fn unchunked(&mut self, first: Lsn) -> Result<Option<Changes>, Error> {
        let chunks = Chunks::new(&self.parts.reader, first, &self.format, self.limit)?;
        tokio::task::spawn_blocking(|| chunks.read_all()).await.map_err(|_| Error::ReaderGone)?
    }

    /// As [`Worker::send_rows`], for several transactions in order.
    pub async fn send_all(&mut self, all: &[&Changes]) -> Result<(), Error> {
        let (reader, server) = (&self.parts.reader, &self.parts.options.server);
        Box::pin(send_all(&mut self.session, server, reader, all, &self.format, self.limit)).await
    }
}

/// Executes transactions' rows and statements, from memory or from the log, in the session's open transaction.
pub(crate) async fn send_all(
    session: &mut Session,
    server: &ServerConfig,
    reader: &LogReader,
    all: &[&Changes],
    format: &Format,
    limit: PacketLimit,
) -> Result<(), Error> {
    let spool_dir = reader.dir().parent().unwrap_or(reader.dir());
    let checksum = !format.checksum.is_empty();
    let mut sender = Sender::new(session, Target { server, limit, spool_dir, checksum });
    let sent = async {
        for changes in all {
            match changes.first_chunk {
                None => sender.send(&changes.parts).await?,
                Some(first) => send_chunks(&mut sender, reader, first, format, limit).await?,
            }
        }
        Ok(())
    };
    let sent = sent.await;
    sender.finish(sent).await
}

async fn send_chunks(
    sender: &mut Sender<'_>,
    reader: &LogReader,
    first: Lsn,
    format: &Format,
    limit: PacketLimit,
) -> Result<(), Error> {
    let mut chunks = Chunks::new(reader, first, format, limit)?;
    loop {
        let read = tokio::task::spawn_blocking(move || chunks.read().map(|rows| (chunks, rows)));
        let (rest, rows) = read.await.map_err(|_| Error::ReaderGone)??;
        sender.send(&rows.parts).await?;
        if rest.run.is_none() {
            return Ok(());
        }
        chunks = rest;
    }
}

struct Chunks {
    cursor: Cursor,
    records: VecDeque<Record>,
    next: Lsn,
    /// `None` before the first chunk and after the last.
    run: Option<Run>,
    format: Format,
    limit: PacketLimit,
}

impl Chunks {
    fn new(
        reader: &LogReader,
        first: Lsn,
        format: &Format,
        limit: PacketLimit,
    ) -> Result<Chunks, Error> {
        let (cursor, format) = (reader.cursor(first)?, format.clone());
        Ok(Chunks { cursor, records: VecDeque::new(), next: first, run: None, format, limit })
    }

    /// The rows of all chunks; `None` if they do not fit in one packet.
    fn read_all(mut self) -> Result<Option<Changes>, Error> {
        let mut room = self.limit.raw().min(WHOLE_MAX);
        loop {
            let Record { lsn, body, .. } = self.record()?;
            let (events, last) = match body {
                Body::Chunk(events) => (events, false),
                Body::ChunkEnd(end) => (end.events, true),
                Body::Transaction(_) | Body::EpochStart(_) => return Err(INCOMPLETE),
                Body::Heartbeat { .. } | Body::Membership(_) | Body::FormatDescription { .. } => {
                    continue;
                }
            };
            let Some(left) = room.checked_sub(events.len()) else { return Ok(None) };
            let mut run = match self.run.take() {
                Some(run) => run,
                None => Run::begun_by(lsn, &events, &self.format)?.ok_or(INCOMPLETE)?,
            };
            if last {
                return run.last(&events, self.limit).map(Some);
            }
            run.keep(&events)?;
            (self.run, room) = (Some(run), left);
        }
    }

    /// The rows of the next chunk.
    fn read(&mut self) -> Result<Changes, Error> {
        loop {
            let Record { lsn, body, .. } = self.record()?;
            match body {
                Body::Chunk(events) => {
                    if self.run.is_none() {
                        self.run = Run::begun_by(lsn, &events, &self.format)?;
                    } else if begins_transaction(&events)? {
                        return Err(INCOMPLETE);
                    }
                    return self.run.as_mut().ok_or(INCOMPLETE)?.piece(&events, self.limit);
                }
                Body::ChunkEnd(end) => {
                    return self.run.take().ok_or(INCOMPLETE)?.last(&end.events, self.limit);
                }
                Body::Transaction(_) | Body::EpochStart(_) => return Err(INCOMPLETE),
                Body::Heartbeat { .. } | Body::Membership(_) | Body::FormatDescription { .. } => {}
            }
        }
    }

    fn record(&mut self) -> Result<Record, Error> {
        if self.records.is_empty() {
            self.records = self.cursor.next_frame(self.next)?.ok_or(INCOMPLETE)?.records()?.into();
            self.records.retain(|record| record.lsn >= self.next);
        }
        self.next = self.next.next();
        self.records.pop_front().ok_or(INCOMPLETE)
    }
}
