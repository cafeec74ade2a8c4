//! Applies the rows of a chunked XA transaction or CREATE TABLE … SELECT by reading the log again.
//!
//! Their chunks cannot be executed as they arrive: XA rows wait for XA COMMIT, and a ROLLBACK would not
//! remove the table if the last chunk never came. One chunk is in memory at a time (I14).

use std::collections::VecDeque;

use plimsoll_mysql::binlog::begins_transaction;
use plimsoll_mysql::server::Session;
use wal::{Body, Cursor, LogReader, Lsn, Record};

use super::changes::Changes;
use super::packet::{self, PacketLimit};
use super::pieces::Run;
use super::worker::Worker;
use super::{Error, Format};

const INCOMPLETE: Error =
    Error::Malformed { what: "a chunked transaction is incomplete in the log" };

impl Worker<'_> {
    /// Executes the rows of `changes` in the open transaction.
    pub async fn send_rows(&mut self, changes: &Changes) -> Result<(), Error> {
        send_rows(&mut self.session, &self.parts.reader, changes, &self.format, self.limit).await
    }
}

/// Executes the rows of `changes`, from memory or from the log, in the session's open transaction.
pub(super) async fn send_rows(
    session: &mut Session,
    reader: &LogReader,
    changes: &Changes,
    format: &Format,
    limit: PacketLimit,
) -> Result<(), Error> {
    let Some(first) = changes.first_chunk else {
        return send(session, changes, format, limit).await;
    };
    let mut chunks = Chunks {
        cursor: reader.cursor(first)?,
        records: VecDeque::new(),
        next: first,
        run: None,
        format: format.clone(),
        limit,
    };
    loop {
        let read = tokio::task::spawn_blocking(move || chunks.read().map(|rows| (chunks, rows)));
        let (rest, rows) = read.await.map_err(|_| Error::ReaderGone)??;
        send(session, &rows, format, limit).await?;
        if rest.run.is_none() {
            return Ok(());
        }
        chunks = rest;
    }
}

async fn send(
    session: &mut Session,
    changes: &Changes,
    format: &Format,
    limit: PacketLimit,
) -> Result<(), Error> {
    let checksum = !format.checksum.is_empty();
    for packet in packet::packets("", changes.parts.iter(), "", checksum, limit) {
        if !packet.is_empty() {
            session.execute_unbounded(packet).await?;
        }
    }
    Ok(())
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
