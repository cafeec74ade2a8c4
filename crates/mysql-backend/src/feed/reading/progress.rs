//! Progress lines: how far a feed has read while it has no changes to send. And the steps of XA branches.

use std::time::Duration;

use plimsoll_node::token::Token;
use serde_json::json;
use wal::{Lsn, Record};

use super::out::Gone;
use super::{Language, Reading, STOPPING};
use crate::feed::monitor::PROGRESS_EVERY;
use crate::feed::xa_branches::{Event, prepared_at};
use crate::feed::{Error, line};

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

impl Reading {
    pub(super) fn prepared_at_start(&mut self) -> Result<Result<(), Gone>, Error> {
        let Some(lsn) = self.next.previous().filter(|_| self.marks.xa) else { return Ok(Ok(())) };
        let check = || self.monitor.check().map_err(|source| Error::Changes { lsn, source });
        Ok(prepared_at(&self.reader, lsn, check)?.iter().try_for_each(|event| self.xa_line(event)))
    }

    /// Before the record's changes, if it has any.
    pub(super) fn xa_step(&mut self, record: &Record) -> Result<Result<(), Gone>, Error> {
        let event = if self.marks.xa { Event::of(&self.reader, record)? } else { None };
        Ok(event.map_or(Ok(()), |event| self.xa_line(&event)))
    }

    fn xa_line(&mut self, event: &Event) -> Result<(), Gone> {
        let mut line = json!(event);
        line["op"] = json!("xa");
        self.out.line(&line.to_string())
    }

    /// Waits until there may be more records. `false` if the feed should end.
    pub(super) fn change(&mut self) -> Result<bool, Error> {
        let due = self.out.last_line_at + self.marks.progress_every;
        let changed = self.out.runtime.clone().block_on(async {
            tokio::select! {
                changed = self.visible.changed() => changed.is_ok().then_some(true),
                () = self.stop.cancelled() => None,
                () = self.out.sender.closed() => Some(false),
                () = tokio::time::sleep_until(due.into()), if self.passed.is_some() => Some(true),
            }
        });
        let changed = changed.ok_or(STOPPING)?;
        Ok(changed && self.progress().is_ok())
    }

    /// Reports how far the log was read, if no line was sent for a while or a warning needs a line.
    pub(super) fn progress(&mut self) -> Result<(), Gone> {
        if self.out.last_line_at.elapsed() < self.marks.progress_every
            && self.out.warnings.is_empty()
        {
            return Ok(());
        }
        let Some(passed) = self.passed.take() else { return Ok(()) };
        self.out.line(&line::progress(&passed, &self.token_text(&passed.0)))?;
        self.out.flush()
    }

    /// The position to report again and again within a large transaction, which has none that could be
    /// acknowledged. Not in SQL: the target refuses a position that it already has.
    pub(super) fn repeatable(&self) -> Option<(Token, Lsn)> {
        self.reached.filter(|_| matches!(self.language, Language::Json))
    }

    /// Before a transaction that may take long to its first line.
    pub(super) fn begin_long_read(&mut self) -> Result<(), Gone> {
        self.out.flush()?;
        if let Some(position) = self.repeatable() {
            let line = line::progress(&position, &self.token_text(&position.0));
            self.monitor.repeat(&line, self.out.last_line_at + PROGRESS_EVERY);
        }
        Ok(())
    }
}
