//! One feed: a thread that waits for committed records, and sends their lines and its progress into a channel.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use bytes::Bytes;
use plimsoll_node::token::Token;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use wal::Lsn;

use super::monitor::PROGRESS_EVERY;
use super::xa_branches::{Event, prepared_at};
use super::{Committed, Encoder, Error, Filters, Language, Out, Step, foreign_keys, line};

const STOPPING: Error = Error::Ended("the agent is stopping; use another member's agent");
const PROGRESS_EVERY_MIN: Duration = Duration::from_millis(10);

/// The lines without changes, which a reader needs to merge the feeds of several clusters.
#[derive(Debug, Clone, Copy)]
pub struct Marks {
    progress_every: Duration,
    xa: bool,
}

impl Marks {
    /// Without an interval, progress lines come every 5 s.
    pub fn new(progress_every: Option<Duration>, xa: bool) -> Marks {
        let every = progress_every.unwrap_or(PROGRESS_EVERY);
        Marks { progress_every: every.clamp(PROGRESS_EVERY_MIN, PROGRESS_EVERY), xa }
    }
}

pub(super) struct Reading {
    pub log: Committed,
    pub visible: watch::Receiver<Option<Lsn>>,
    pub encoder: Encoder,
    pub marks: Marks,
    pub sender: mpsc::Sender<Result<Bytes, Error>>,
    pub runtime: Handle,
    pub stop: CancellationToken,
    pub progress: Progress,
}

/// How far the feed has read.
#[derive(Default)]
pub(super) struct Progress {
    /// The last record that was fully processed, with or without lines.
    reached: Option<(Token, Lsn)>,
    /// The last record read since a line was sent, for the next progress line.
    passed: Option<(Token, Lsn)>,
    /// The number of lines when it was last looked at, and when it had last changed.
    lines: Option<(u64, Instant)>,
}

impl Progress {
    fn last_line_at(&mut self, out: &Out<'_>) -> Instant {
        self.lines.take_if(|(count, _)| *count != out.count);
        self.lines.get_or_insert_with(|| (out.count, Instant::now())).1
    }
}

impl Reading {
    /// Blocks its thread until the feed ends.
    pub fn run(mut self) {
        let Encoder { tables, definitions, shaping, .. } = &self.encoder;
        self.log
            .records
            .next
            .previous()
            .into_iter()
            .for_each(|position| definitions.advance(position));
        let warnings = Filters { tables, masks: &shaping.shape.masks, definitions }.warnings();
        let sender = self.sender.clone();
        let send = |chunk| {
            sender.blocking_send(chunk).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
        };
        let mut out = Out::new(|lines| send(Ok(lines))).with_warnings(warnings);
        let last = match self.read(&mut out) {
            // An empty chunk ends a catch-up.
            Ok(()) => Ok(Bytes::new()),
            Err(_) if self.stop.is_cancelled() => Err(STOPPING),
            Err(error) => Err(error),
        };
        // If this fails, the consumer has disconnected.
        let _ = out.flush().and_then(|()| send(last));
    }

    /// Returns only at the end of a catch-up, or with an error.
    fn read(&mut self, out: &mut Out<'_>) -> Result<(), Error> {
        self.progress.last_line_at(out);
        let start = (self.log.records.next.previous(), foreign_keys::Step::Start, None);
        self.encoder.describe_cascades(self.log.records.local.cluster(), start, None, out)?;
        if let Some(lsn) = self.log.records.next.previous().filter(|_| self.marks.xa) {
            let prepared = prepared_at(&self.log.records.reader, lsn, || self.check())?;
            prepared.iter().try_for_each(|event| xa_line(event, out))?;
        }
        let end = self.encoder.catch_up.as_ref().map(|catch_up| catch_up.through);
        while end.is_none_or(|end| self.log.records.next <= end) {
            let visible = *self.visible.borrow_and_update();
            match self.log.next(visible)? {
                Some(step) => self.step(&step, out)?,
                None => self.wait(out)?,
            }
            if self.log.records.is_between_frames() {
                self.check()?;
                self.report_progress(out)?;
            }
        }
        self.progress.passed = self.progress.reached;
        self.report_progress(out)
    }

    /// Fails if the agent is stopping or the consumer has gone.
    fn check(&self) -> Result<(), Error> {
        self.log
            .monitor
            .check()
            .map_err(|source| Error::Changes { lsn: self.log.records.next, source })
    }

    fn step(&mut self, step: &Step, out: &mut Out<'_>) -> Result<(), Error> {
        if self.marks.xa
            && let Some(event) = Event::of(&self.log.records.reader, &step.record)?
        {
            xa_line(&event, out)?;
        }
        // Within a large transaction, the position before it is reported again and again. Not in SQL: the target
        // refuses a position that it already has.
        let repeatable =
            self.progress.reached.filter(|_| matches!(self.encoder.language, Language::Json));
        if step.reads_back() {
            out.flush()?;
            if let Some(position) = repeatable {
                let line = line::progress(&position, &self.encoder.token_text(&position.0));
                self.log.monitor.repeat(&line, self.progress.last_line_at(out) + PROGRESS_EVERY);
            }
        }
        let lines_before = out.count;
        self.encoder.encode(&mut self.log, step, out)?;
        if step.reads_back() {
            self.log.monitor.silence();
        }
        let Progress { reached, passed, .. } = &mut self.progress;
        if self.log.chunked.is_some() {
            // Its first chunks have not been sent, so no position after them may be acknowledged.
            *passed = passed.or(repeatable);
        } else {
            let (cluster, timestamp) = (self.log.records.local.cluster(), step.record.timestamp);
            *reached = Some((Token { cluster, epoch: step.epoch, timestamp }, step.record.lsn));
            *passed = reached.filter(|_| out.count == lines_before);
        }
        Ok(())
    }

    /// Waits until there may be more records, or a progress line is due.
    fn wait(&mut self, out: &mut Out<'_>) -> Result<(), Error> {
        out.flush()?;
        let due = self.progress.last_line_at(out) + self.marks.progress_every;
        self.runtime.block_on(async {
            tokio::select! {
                changed = self.visible.changed() => changed.map_err(|_| STOPPING),
                () = self.stop.cancelled() => Err(STOPPING),
                () = self.sender.closed() => Err(STOPPING),
                () = tokio::time::sleep_until(due.into()), if self.progress.passed.is_some() => Ok(()),
            }
        })
    }

    /// Reports how far the log was read, if no line was sent for a while or a warning needs a line.
    fn report_progress(&mut self, out: &mut Out<'_>) -> Result<(), Error> {
        let is_due = self.progress.last_line_at(out).elapsed() >= self.marks.progress_every
            || out.has_warnings();
        if let Some(passed) = self.progress.passed.take_if(|_| is_due) {
            out.line(&line::progress(&passed, &self.encoder.token_text(&passed.0)))?;
            out.flush()?;
        }
        Ok(())
    }
}

fn xa_line(event: &Event, out: &mut Out<'_>) -> io::Result<()> {
    let mut line = json!(event);
    line["op"] = json!("xa");
    out.line(&line.to_string())
}
