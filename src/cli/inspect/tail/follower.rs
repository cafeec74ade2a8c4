//! The loop of `tail`: reads one agent's feed after another, gives each line once to a sink, and stores the positions
//! that the sink has delivered.

use std::collections::HashSet;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use plimsoll_mysql_backend::feed::binlog_start::BinlogStart;
use plimsoll_node::cut::Cut;

use super::acknowledger::Acknowledger;
use super::agents::{Agent, End, with_ticks};
use super::head::{Head, Warning, is_checkpoint};
use super::sink::{Backlog, Sink};
use super::until::{self, Goal};
use super::{Args, Format};
use crate::cli::progress::Origin;
use crate::explain::{Code, Coded};
use crate::terminal::output::note;

/// An agent that is in touch with its source sends a progress line at least every 5 s.
const SILENCE_MAX: Duration = Duration::from_secs(12);
/// Between attempts, at the next agent each time.
const PAUSE: Duration = Duration::from_millis(500);
/// How often a resumable snapshot may fail at the same checkpoint.
const SNAPSHOT_ATTEMPTS: u32 = 10;
/// A row of 1 GiB, its bytes in base64, before and after.
const LINE_MAX: u64 = 4 << 30;

/// Runs until `--until`, or until the feed is refused or the sink fails. `label` begins its messages.
pub(super) fn run(
    agents: Vec<Agent>,
    args: Args,
    sink: impl Sink,
    label: String,
) -> anyhow::Result<()> {
    let is_sql = matches!(args.format, Format::Sql);
    let consumer = args.consumer.clone().filter(|_| !args.no_ack && !is_sql);
    let acknowledger =
        consumer.map(|name| Acknowledger::start(agents.clone(), name, label.clone()));
    let mut tail = Tail {
        acknowledger: acknowledger.transpose()?,
        applied: args.from.clone().filter(|from| is_sql && is_token(from)),
        goal: args.until.map(|_| Goal::ask(agents.clone())).transpose()?,
        args,
        sink,
        label,
        is_sql,
        is_new: false,
        has_snapshot: false,
        written: None,
        whole: None,
        read_timeout: SILENCE_MAX,
        reached: None,
        complained: false,
        warned: HashSet::new(),
        stalled: Default::default(),
    };
    for agent in agents.iter().cycle() {
        // A sink may fail with a code.
        let coded = |error: io::Error| {
            error.downcast::<Coded>().map_or_else(anyhow::Error::new, Into::into)
        };
        let end = tail.follow(agent).map_err(coded)?;
        tail.flush().map_err(coded)?;
        match end {
            End::CaughtUp => return tail.finish().map_err(coded),
            End::Refused(why) if why.code == Code::CONSUMER && tail.args.from_if_new.is_some() => {
                tail.args.from = tail.args.from_if_new.take();
                continue;
            }
            End::Refused(why) => {
                // Its remedy may be to continue after this transaction.
                if tail.sink.confirms_later() {
                    tail.finish().map_err(coded)?;
                }
                tail.sink.interrupted(&why.text)?;
                return Err(why.into());
            }
            End::Lost(why) => {
                tail.sink.interrupted(&why)?;
                // Only the first of consecutive failures is shown.
                if !std::mem::replace(&mut tail.complained, true) {
                    tail.note(&format!("{}; trying again", agent.failure(&why)));
                }
            }
        }
        std::thread::sleep(PAUSE);
    }
    anyhow::bail!("no agent has registered")
}

pub(super) fn is_token(from: &str) -> bool {
    !matches!(from, "earliest" | "latest")
        && !Cut::is_meant(from)
        && BinlogStart::parse(from).is_none()
}

struct Tail<S> {
    args: Args,
    sink: S,
    label: String,
    is_sql: bool,
    acknowledger: Option<Acknowledger>,
    goal: Option<Goal>,
    /// The token up to which a script's target has applied, until it is stored.
    applied: Option<String>,
    /// The coordinator does not know a script's consumer yet.
    is_new: bool,
    /// The end of a snapshot has come.
    has_snapshot: bool,
    /// The last change that the sink has: LSN, index.
    written: Option<(u64, u64)>,
    /// Token of the last whole transaction, or progress.
    whole: Option<String>,
    /// How long an agent may stay silent. Doubles after each timeout.
    read_timeout: Duration,
    /// The highest LSN of any line.
    reached: Option<u64>,
    complained: bool,
    /// A feed repeats its warnings each time that it is opened.
    warned: HashSet<Warning>,
    /// The checkpoint after which a resumable snapshot has failed last, and how often.
    stalled: (String, u32),
}

/// The start of a line whose end has not come.
enum Unfinished {
    Held(Vec<u8>),
    /// The sink has it already.
    Written(Bytes),
}

impl<S: Sink> Tail<S> {
    /// Follows one agent's feed until it ends. Only errors of the sink are returned as `Err`.
    fn follow(&mut self, agent: &Agent) -> io::Result<End> {
        if let Err(end) = self.release_log(agent) {
            return Ok(end);
        }
        // A snapshot, and a large transaction in SQL, have no progress lines.
        let may_pause = self.is_sql || self.args.snapshot || self.args.snapshot_tables.is_some();
        let opened = agent.open(
            &self.path(),
            self.args.content.filters.masked.key.as_ref(),
            if may_pause { Duration::MAX } else { self.read_timeout },
        );
        self.is_new = false;
        let chunks = match opened {
            Ok(chunks) if self.sink.confirms_later() => with_ticks(chunks)?,
            Ok(chunks) => chunks,
            Err(end) => return Ok(end),
        };
        self.sink.opened()?;
        if let Some(acknowledger) = self.acknowledger.as_mut().filter(|_| self.whole.is_none()) {
            // Passing a token with `--from` means that the reader has handled everything before it.
            acknowledger.report(self.args.from.clone().filter(|from| is_token(from)))?;
        }
        // Only a connection can break within a line.
        let in_parts = matches!(agent, Agent::Own(_));
        let mut unfinished = Unfinished::Held(Vec::new());
        for chunk in chunks {
            let chunk = match chunk {
                Ok(chunk) => chunk,
                Err(error) => {
                    // The agent may need longer, to read the archive or its whole log.
                    if error.kind() == io::ErrorKind::TimedOut {
                        self.read_timeout = self.read_timeout.saturating_mul(2);
                    }
                    return Ok(End::Lost(error.to_string()));
                }
            };
            if let Some(end) = self.chunk(&chunk, &mut unfinished, in_parts)? {
                return Ok(end);
            }
            self.flush()?;
            if self.sink.backlog() == Backlog::Stalled {
                // Said here, since the next flush waits for the destination.
                let why = "the snapshot is closed while the destination confirms nothing";
                self.note(why);
                self.complained = true;
                return Ok(End::Lost(why.to_owned()));
            }
        }
        match unfinished {
            Unfinished::Held(_) => Ok(End::Lost("the feed has ended".to_owned())),
            Unfinished::Written(_) => Err(io::Error::other("the feed has ended within a line")),
        }
    }

    /// The log need not be kept before the position that a script's target has.
    fn release_log(&mut self, agent: &Agent) -> Result<(), End> {
        let Some((token, consumer)) = self.applied.as_ref().zip(self.args.consumer.as_ref()) else {
            return Ok(());
        };
        match agent.acknowledge(consumer, Some(token)) {
            Ok(()) => {}
            // Opening the feed creates the consumer at this position, or says what is wrong with the token.
            Err(End::Refused(_)) => self.is_new = true,
            Err(lost) => return Err(lost),
        }
        self.applied = None;
        Ok(())
    }

    fn chunk(
        &mut self,
        chunk: &Bytes,
        unfinished: &mut Unfinished,
        in_parts: bool,
    ) -> io::Result<Option<End>> {
        let not_a_feed = || Ok(Some(End::Lost("the response is not a change feed".to_owned())));
        let mut start = 0;
        while start < chunk.len() {
            let end = memchr::memchr(b'\n', &chunk[start..]).map(|at| start + at + 1);
            let (part, is_end) = (&chunk[start..end.unwrap_or(chunk.len())], end.is_some());
            if in_parts
                && !is_end
                && self.sink.takes_parts()
                && matches!(unfinished, Unfinished::Held(held) if held.is_empty())
            {
                *unfinished = Unfinished::Written(chunk.slice(start..));
            }
            start += part.len();
            let (head, line) = match &mut *unfinished {
                Unfinished::Written(first) => (Head::of_start(first), part),
                Unfinished::Held(held) if held.is_empty() && is_end => (Head::read(part), part),
                Unfinished::Held(held) => {
                    held.extend_from_slice(part);
                    if !is_end {
                        return if held.len() as u64 > LINE_MAX { not_a_feed() } else { Ok(None) };
                    }
                    (Head::read(held), &held[..])
                }
            };
            let Some(mut head) = head else { return not_a_feed() };
            if let (Some(error), Some(code)) = (&head.error, head.code) {
                return Ok(Some(match code {
                    Code::FEED_FULL | Code::LOG_CUT => End::Lost(error.clone()),
                    _ if head.retry => self.retry_snapshot(code, error),
                    _ => End::Refused(Coded::new(code, error.clone())),
                }));
            }
            head.last &= is_end;
            let is_new = self.take(&head, line, is_end)?;
            if is_new
                && is_end
                && self.sink.takes_parts()
                && let Some((last, lines)) = head.further(line, &chunk[start..])
            {
                self.take(&last, lines, true)?;
                start += lines.len();
            }
            if is_end {
                *unfinished = Unfinished::Held(Vec::new());
            }
            if let Some(end) = self.goal.as_ref().and_then(Goal::end) {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    /// Returns `false` if the sink has the line already.
    fn take(&mut self, head: &Head<'_>, line: &[u8], is_end: bool) -> io::Result<bool> {
        if head.lsn > self.reached {
            (self.reached, self.read_timeout, self.complained) = (head.lsn, SILENCE_MAX, false);
        }
        for warning in &head.warnings {
            if self.warned.insert(warning.clone()) {
                self.note(&format!("warning: {} ({})", warning.message, warning.code));
            }
        }
        // A snapshot may have the LSN of the change before it.
        let place =
            head.lsn.map(|lsn| (lsn, head.index)).filter(|_| !head.is_progress() && !head.snapshot);
        if place.is_some() && place <= self.written {
            return Ok(false);
        }
        self.sink.write(head, line)?;
        self.goal.iter_mut().for_each(|goal| goal.passed(head));
        self.written = place.filter(|_| is_end).or(self.written);
        self.has_snapshot |= head.snapshot && head.op == Some("snapshot_end");
        if let Some(token) = head.end() {
            token.clone_into(self.whole.get_or_insert_default());
        }
        Ok(true)
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Some(token) = self.acknowledger.as_ref().and_then(Acknowledger::take_stored) {
            self.sink.stored(&token);
        }
        let delivered = self.sink.flush()?;
        if self.sink.backlog() == Backlog::None {
            self.args.flushed.store(self.reached.unwrap_or(0), Ordering::Relaxed);
        }
        self.publish(delivered.as_ref());
        let acknowledger = self.acknowledger.as_mut().filter(|_| self.whole.is_some());
        acknowledger.map_or(Ok(()), |acknowledger| acknowledger.report(delivered))
    }

    /// For the lag and the health check. Within a snapshot, the reader has no position yet.
    fn publish(&self, delivered: Option<&String>) {
        let (progress, trails) = (&self.args.embedded.progress, self.sink.trails());
        if let Some(token) = if trails { self.whole.as_ref() } else { delivered } {
            progress.set_position(Some(token).filter(|it| !is_checkpoint(it)).cloned(), trails);
        }
        progress.set_errors(Origin::Feed, self.complained.then_some(Code::FEED_FULL));
    }

    fn finish(&mut self) -> io::Result<()> {
        let delivered = self.sink.finish()?;
        let Some(acknowledger) = &mut self.acknowledger else { return Ok(()) };
        if self.sink.trails() {
            until::note_trailing();
        }
        acknowledger.settle(delivered)
    }

    /// Gives up if a table changes during every attempt to read it.
    fn retry_snapshot(&mut self, code: Code, error: &str) -> End {
        let checkpoint = self.whole.as_deref().and_then(|token| token.split_once('.'));
        let checkpoint = checkpoint.unwrap_or_default().1;
        if self.stalled.0 != checkpoint {
            self.stalled = (checkpoint.to_owned(), 0);
        }
        self.stalled.1 += 1;
        if self.stalled.1 < SNAPSHOT_ATTEMPTS {
            return End::Lost(error.to_owned());
        }
        let text = format!(
            "the snapshot failed {SNAPSHOT_ATTEMPTS} times at the same checkpoint: {error}. Keep its rows, \
             pause that table's DDL or writes, and continue"
        );
        End::Refused(Coded::new(code, text))
    }

    fn path(&self) -> String {
        let mut path = String::from("/v1/changes?");
        let mut add = |name: &str, value: &str| {
            let separator = if path.ends_with('?') { "" } else { "&" };
            path = format!("{path}{separator}{name}={}", encoded(value));
        };
        let from = self.whole.as_ref().or(self.args.from.as_ref());
        // The stored position may be older than this process's output, or than a script's target.
        let placed = self.is_sql && from.is_some_and(|from| is_token(from)) && !self.is_new;
        let placed = placed || !self.is_sql && self.whole.is_some();
        if let Some(consumer) = self.args.consumer.as_ref().filter(|_| !placed) {
            add("consumer", consumer.as_str());
        }
        if let Some(from) = from {
            add("from", from);
        } else if self.args.snapshot {
            add("snapshot", "true");
        }
        if self.is_sql {
            add("format", "sql");
        }
        if !self.args.clusters.is_empty() {
            add("progress_interval", "10ms");
        } else if self.goal.is_some() {
            add("progress_interval", until::PROGRESS_INTERVAL);
        } else if self.args.embedded.metrics.is_some() {
            // Until a line follows it, a transaction of other tables counts as lag.
            add("progress_interval", "1s");
        }
        if self.args.xa {
            add("xa", "true");
        }
        if self.args.without_triggers {
            add("without_triggers", "true");
        }
        if self.args.resumable && from.is_none() {
            add("resumable", "true");
        }
        if let Some(tables) = self.args.snapshot_tables.as_ref().filter(|_| !self.has_snapshot) {
            add("snapshot_tables", tables);
        }
        self.args.content.parameters(self.whole.is_some(), self.is_sql, add);
        path
    }

    fn note(&self, text: &str) {
        note(format!("plimsoll tail: {}{text}", self.label));
    }
}

/// Percent-encodes a query value. Table names may need it; tokens and consumer names do not.
pub(super) fn encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'~')
        .remove(b',')
        .remove(b'*');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries() {
        assert_eq!(encoded("a.b,c.*"), "a.b,c.*");
        assert_eq!(encoded("\u{fc} &"), "%C3%BC%20%26");
    }
}
