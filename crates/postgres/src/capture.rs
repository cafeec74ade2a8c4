//! Reads the source's WAL from where the log ends, and reports what the quorum has flushed.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::FutureExt;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use wal::postgres::{Piece, lsn_text, position};
use wal::{BinlogPosition, Body, LogReader, Lsn, SourceContext};

use super::client::{Client, Reader, Writer, timeline_ended};
use super::error::{Error, Kind};
use super::protocol::{Feedback, Streamed};
use super::scanner::Scanner;
use super::timeline::Timeline;

/// Each status message requests a reply.
const STATUS_EVERY: Duration = Duration::from_secs(1);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Messages that have arrived are joined into pieces of about this size.
const PIECE_BYTES: usize = 96 << 10;

/// Where the log ends in the source's WAL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEnd {
    /// The log's current timeline.
    pub timeline: Timeline,
    /// The location after its last byte.
    pub lsn: u64,
    /// The end of its last whole WAL record.
    pub complete: u64,
    /// `None` if no piece ends at `lsn`.
    pub page_crc: Option<u32>,
}

impl LogEnd {
    /// The end of a log that has no WAL from `lsn` on.
    pub fn at(timeline: Timeline, lsn: u64) -> LogEnd {
        LogEnd { timeline, lsn, complete: lsn, page_crc: None }
    }

    /// The end of a log whose last record is `tail`.
    pub fn of(log: &LogReader, tail: Lsn, context: &SourceContext) -> Result<LogEnd, Error> {
        let mut end = LogEnd::at(Timeline::at(log, tail)?, context.position.offset);
        let last = context
            .last_transaction
            .as_ref()
            .map(|(lsn, _)| log.record_at(*lsn))
            .transpose()?
            .flatten();
        if let Some(piece) = last.and_then(|record| Piece::of(&record.body))
            && position(piece.timeline, piece.end()) == context.position
        {
            (end.complete, end.page_crc) = (piece.complete, Some(piece.page_crc));
        }
        Ok(end)
    }

    pub fn position(&self) -> BinlogPosition {
        position(self.timeline.number, self.lsn)
    }

    /// Advances past `captured`, which is being logged.
    pub fn pass(&mut self, captured: &Captured) {
        match captured {
            Captured::Wal(piece, _) => {
                (self.lsn, self.complete, self.page_crc) =
                    (piece.end(), piece.complete, Some(piece.page_crc));
            }
            Captured::Timeline(timeline, fork) => *self = LogEnd::at(timeline.clone(), *fork),
        }
    }

    /// Where to start reading: at the last page, to compare it and to find the records again. At the end of a segment
    /// the server may have removed that page.
    pub fn restart(&self) -> u64 {
        let system = &self.timeline.system;
        match system.segment_start(self.lsn) {
            start if start == self.lsn => start,
            _ => (self.lsn - 1) / system.page_bytes * system.page_bytes,
        }
    }

    /// The timelines that follow at once in the history of `server`, which belongs to `member`. Refuses a server that
    /// lacks a whole record of the log (I23).
    pub fn switches(&self, server: &Timeline, member: &str) -> Result<Vec<Captured>, Error> {
        let (mut end, mut switches) = (self.clone(), Vec::new());
        while end.timeline.number != server.number {
            let fork = server.fork(end.timeline.number).filter(|(fork, _)| *fork >= end.complete);
            let (fork, next) = fork.ok_or_else(|| {
                end.lost(&format!("its timeline {} forks before that", server.number))
            })?;
            if fork > end.lsn {
                break;
            }
            let mut timeline =
                Timeline { writers: end.timeline.writers.clone(), ..server.up_to(next) };
            timeline.writers.insert(next, member.to_owned());
            switches.push(Captured::Timeline(timeline.clone(), fork));
            end = LogEnd::at(timeline, fork);
        }
        Ok(switches)
    }

    /// The error for a server that lacks WAL which the log has.
    pub fn lost(&self, found: &str) -> Error {
        let text = format!(
            "this server has lost acknowledged WAL, and cannot be the source: the log has WAL up to {} on timeline {}, \
             but {found}. To keep this server's data, as after a point-in-time recovery, create a new cluster from it: \
             see `plimsoll explain PLM572`. To discard it, stop the server, run `plimsoll switchover`, and then \
             `plimsoll member rebuild` for this member",
            lsn_text(self.complete),
            self.timeline.number
        );
        Error::new(Kind::Diverged, text)
    }
}

/// A summary of the records in a piece of WAL.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Contents {
    /// The number of commit records.
    pub commits: u64,
    /// The last one is a shutdown checkpoint. The server does not exit before that is acknowledged.
    pub shuts_down: bool,
}

/// The next item to append to the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Captured {
    Wal(Piece, Contents),
    /// A new timeline, and where it forks.
    Timeline(Timeline, u64),
}

impl Captured {
    /// The body of its log record.
    pub fn body(&self) -> Body {
        match self {
            Captured::Wal(piece, _) => piece.body(),
            Captured::Timeline(timeline, fork) => Body::FormatDescription {
                position: position(timeline.number, *fork),
                event: timeline.encode(),
            },
        }
    }
}

/// The sending half of the connection, and the flush position that it has reported.
struct Reporter {
    writer: Writer,
    flushed: u64,
    passive: bool,
    buffer: BytesMut,
}

impl Reporter {
    async fn send(&mut self, message: Streamed) -> Result<(), Error> {
        message.put(&mut self.buffer);
        self.writer.write_all_buf(&mut self.buffer).await?;
        Ok(self.writer.flush().await?)
    }

    async fn status(&mut self, reply: bool) -> Result<(), Error> {
        // Without a flush position, a server that shuts down waits for the written one.
        let flushed = if self.passive { 0 } else { self.flushed };
        self.send(Streamed::Status { written: self.flushed, flushed, applied: flushed, reply })
            .await
    }
}

/// Acknowledges COMMITs to the server. It does not keep the connection open.
pub struct Acknowledger {
    reporter: Weak<Mutex<Reporter>>,
    /// The server's timeline. `None` for a server in recovery, whose next timeline may fork below our report.
    timeline: Option<Timeline>,
}

impl Acknowledger {
    /// Reports that the quorum has flushed the log up to `position` (I3).
    pub async fn acknowledge(&mut self, position: &BinlogPosition) -> Result<(), Error> {
        let covered = self.timeline.as_ref().and_then(|timeline| timeline.covered(position));
        // The reader reports a lost connection, and the next one repeats the acknowledgement.
        let (Some(covered), Some(reporter)) = (covered, self.reporter.upgrade()) else {
            return Ok(());
        };
        let mut reporter = reporter.lock().await;
        reporter.flushed = reporter.flushed.max(covered);
        reporter.status(false).await
    }
}

/// The WAL of one timeline, as it arrives.
pub struct Capture {
    reader: Reader,
    _reporter: Arc<Mutex<Reporter>>,
    _reporting: AbortOnDropHandle<()>,
    switches: VecDeque<Captured>,
    /// Where the log ended when streaming began, on the timeline that is streamed.
    from: LogEnd,
    scanner: Scanner,
    /// The end of the WAL that has been returned to the caller.
    position: BinlogPosition,
    /// New WAL that came together with the log's last page.
    first: Option<(Bytes, i64)>,
    /// The error that ended the stream after the last piece.
    ended: Option<Error>,
    last_received: Instant,
}

impl Capture {
    /// Streams from `end`. `server` is the timeline that `client` has found at the server of `member`.
    ///
    /// A `passive` stream reports no flush position, so it releases no COMMIT. It cannot advance the slot either, and
    /// leaves that free for the caller to advance.
    pub async fn start(
        client: Client,
        (server, is_primary): (Timeline, bool),
        (end, member): (&LogEnd, &str),
        feedback: watch::Receiver<Feedback>,
        passive: bool,
    ) -> Result<(Capture, Acknowledger), Error> {
        let (switches, mut from) = (end.switches(&server, member)?, end.clone());
        switches.iter().for_each(|switch| from.pass(switch));
        let (reader, writer) =
            client.stream(from.timeline.number, from.restart(), !passive).await?;
        let reporter =
            Arc::new(Mutex::new(Reporter { writer, flushed: 0, passive, buffer: BytesMut::new() }));
        let acknowledger = Acknowledger {
            reporter: Arc::downgrade(&reporter),
            timeline: is_primary.then_some(server),
        };
        let mut capture = Capture {
            first: None,
            reader,
            _reporting: AbortOnDropHandle::new(tokio::spawn(report(
                Arc::downgrade(&reporter),
                feedback,
            ))),
            _reporter: reporter,
            switches: switches.into(),
            scanner: Scanner::new(&from.timeline.system, from.restart(), from.complete),
            from,
            position: end.position(),
            ended: None,
            last_received: Instant::now(),
        };
        // No acknowledgement may reach a server whose WAL is not the log's.
        while capture.scanner.position() < capture.from.lsn {
            capture.compare_more().await?;
        }
        Ok((capture, acknowledger))
    }

    async fn compare_more(&mut self) -> Result<(), Error> {
        self.first = self.wal()?;
        if self.scanner.position() < self.from.lsn { self.fill().await } else { Ok(()) }
    }

    async fn fill(&mut self) -> Result<(), Error> {
        let silent = |_| {
            Error::new(
                Kind::Timeout,
                format!("the server has sent nothing for {} s", SILENCE_TIMEOUT.as_secs()),
            )
        };
        timeout_at(self.last_received + SILENCE_TIMEOUT, self.reader.fill())
            .await
            .map_err(silent)??;
        self.last_received = Instant::now();
        Ok(())
    }

    /// The end of the WAL that has been returned so far.
    pub fn position(&self) -> &BinlogPosition {
        &self.position
    }

    /// Waits for the next item. Cancel-safe.
    pub async fn next(&mut self) -> Result<Captured, Error> {
        loop {
            if let Some(captured) = self.buffered()? {
                return Ok(captured);
            }
            self.fill().await?;
        }
    }

    /// The next item, if it has already arrived.
    pub fn try_next(&mut self) -> Result<Option<Captured>, Error> {
        loop {
            if let Some(captured) = self.buffered()? {
                return Ok(Some(captured));
            }
            let Some(filled) = self.reader.fill().now_or_never() else { return Ok(None) };
            filled?;
            self.last_received = Instant::now();
        }
    }

    fn buffered(&mut self) -> Result<Option<Captured>, Error> {
        if let Some(Captured::Timeline(timeline, fork)) = self.switches.pop_front() {
            self.position = position(timeline.number, fork);
            return Ok(Some(Captured::Timeline(timeline, fork)));
        }
        let (mut parts, mut sent_micros) = (Vec::<Bytes>::new(), 0);
        let mut passed = None;
        while self.ended.is_none() && parts.iter().map(Bytes::len).sum::<usize>() < PIECE_BYTES {
            match self.wal() {
                Ok(Some((bytes, sent))) => {
                    parts.push(bytes);
                    (sent_micros, passed) =
                        (sent, Some((self.scanner.complete(), self.scanner.page_crc())));
                }
                Ok(None) => break,
                Err(error) => self.ended = Some(error),
            }
        }
        let Some((complete, page_crc)) = passed else {
            return self.ended.clone().map_or(Ok(None), Err);
        };
        let bytes = if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() };
        let (timeline, start) = (self.from.timeline.number, self.position.offset);
        let piece = Piece { timeline, start, complete, sent_micros, page_crc, bytes };
        self.position.offset = piece.end();
        Ok(Some(Captured::Wal(
            piece,
            Contents {
                commits: self.scanner.take_commits(),
                shuts_down: self.scanner.is_shut_down(),
            },
        )))
    }

    /// The next new WAL among the messages that have been read, and when it was sent.
    fn wal(&mut self) -> Result<Option<(Bytes, i64)>, Error> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        while let Some((tag, body)) = self.reader.buffered()? {
            if tag != b'd' {
                return Err(timeline_ended());
            }
            match Streamed::decode(body)? {
                Streamed::Wal { start, .. } if start != self.scanner.position() => {
                    return Err(Error::protocol(format!(
                        "a gap in the WAL before {}",
                        lsn_text(start)
                    )));
                }
                Streamed::Wal { mut bytes, sent_micros, .. } => {
                    self.skip_logged(&mut bytes)?;
                    if !bytes.is_empty() {
                        self.scanner.feed(&bytes)?;
                        return Ok(Some((bytes, sent_micros)));
                    }
                }
                _ => {}
            }
        }
        Ok(None)
    }

    /// Removes the WAL that is already logged from the front of `bytes`, and checks that it matches the log.
    fn skip_logged(&mut self, bytes: &mut Bytes) -> Result<(), Error> {
        let logged =
            self.from.lsn.saturating_sub(self.scanner.position()).min(bytes.len() as u64) as usize;
        if logged == 0 {
            return Ok(());
        }
        let scanned = self.scanner.feed(&bytes[..logged]);
        bytes.advance(logged);
        self.scanner.take_commits();
        let whole = self.scanner.position() == self.from.lsn;
        if scanned.is_err()
            || whole && self.from.page_crc.is_some_and(|crc| crc != self.scanner.page_crc())
        {
            return Err(self.from.lost("its WAL differs there"));
        }
        Ok(())
    }
}

/// Keeps the connection alive, also while nothing is read, and passes on the standbys' feedback.
async fn report(reporter: Weak<Mutex<Reporter>>, feedback: watch::Receiver<Feedback>) {
    // The slot keeps the last connection's feedback, so even none must be sent once.
    let mut sent = None;
    loop {
        sleep(STATUS_EVERY).await;
        let Some(reporter) = reporter.upgrade() else { return };
        let (mut reporter, now) = (reporter.lock().await, *feedback.borrow());
        if sent.replace(now) != Some(now) && reporter.send(Streamed::Feedback(now)).await.is_err() {
            return;
        }
        if reporter.status(true).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::timeline::Ancestor;
    use super::super::timeline::tests::system;
    use super::*;

    fn timeline(forks: &[u64]) -> Timeline {
        let ancestor =
            |(timeline, end): (u32, &u64)| Ancestor { timeline, end: *end, ..Ancestor::default() };
        let ancestors = (1..).zip(forks).map(ancestor).collect();
        Timeline {
            system: system(),
            number: forks.len() as u32 + 1,
            ancestors,
            writers: Default::default(),
        }
    }

    #[test]
    fn a_timeline_may_fork_inside_the_last_record_and_not_before() {
        let end = LogEnd { timeline: timeline(&[]), lsn: 16_384, complete: 9000, page_crc: None };
        let forks = |forks: &[u64]| {
            let fork = |switch| match switch {
                Captured::Timeline(timeline, fork) => (timeline.writers.len(), fork),
                Captured::Wal(..) => unreachable!(),
            };
            end.switches(&timeline(forks), "s2")
                .map(|switches| switches.into_iter().map(fork).collect::<Vec<_>>())
        };
        assert_eq!(forks(&[]), Ok(vec![]));
        assert_eq!(forks(&[9000]), Ok(vec![(1, 9000)]));
        assert_eq!(forks(&[9000, 9000, 9048]), Ok(vec![(1, 9000), (2, 9000)]));
        assert_eq!(forks(&[20_000]), Ok(vec![]), "the old timeline's rest comes first");
        assert_eq!(forks(&[8992]).unwrap_err().kind, Kind::Diverged);
        let ahead = LogEnd::at(timeline(&[9000]), 9000);
        assert_eq!(ahead.switches(&timeline(&[]), "s1").unwrap_err().kind, Kind::Diverged);
    }

    #[test]
    fn reading_restarts_at_the_last_page_unless_a_segment_has_ended() {
        let restart = |lsn| LogEnd::at(timeline(&[]), lsn).restart();
        assert_eq!([9000, 16_384, 1 << 20].map(restart), [8192, 8192, 1 << 20]);
    }
}
