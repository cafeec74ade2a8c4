//! `plimsoll tail --to`: a sink that delivers to Kafka or a webhook, and returns only positions that are confirmed (I33).
//!
//! A line passes the guard against `stale` rows, and becomes messages, by `rows` or as Debezium's. A `transport` sends
//! them on its own thread, and marks them in the `ledger` once they are confirmed. `waiting` reports delays.

mod kafka;
mod ledger;
mod options;
mod rows;
mod transport;
mod waiting;
mod webhook;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::ledger::Ledger;
pub(super) use self::options::Options;
use self::options::Target;
use self::transport::Transport;
use self::waiting::Waiting;
use super::debezium;
use super::head::Head;
use super::message::Message;
use super::sink::{Backlog, Sink};
use super::stale::{Guard, check_cascades};
use crate::cli::progress::{Origin, Progress};
use crate::explain::{Code, Coded};
use crate::terminal::output::note;

/// With more unconfirmed bytes, the feed is not read.
const WINDOW_BYTES: usize = 32 << 20;
/// An open snapshot keeps the server from purging undo logs. It is closed after so long without a confirmation.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(30);
/// How soon a wait notices a refusal.
const POLL: Duration = Duration::from_millis(100);

enum Encoding {
    /// Each line as it is.
    Lines,
    /// The lines of rows, with their keys.
    Rows,
    Debezium(Box<debezium::Encoder>),
}

pub(super) struct Destination {
    transport: Box<dyn Transport>,
    ledger: Arc<Ledger>,
    encoding: Encoding,
    /// `None` if the receiver gets all lines, and applies them itself.
    guard: Option<Guard>,
    waiting: Waiting,
    progress: Progress,
    /// Why a line was not sent. No later one is.
    stop: Option<Coded>,
    /// The transport's refusal, once it is known.
    refusal: Option<Coded>,
    in_snapshot: bool,
    /// The last flush has given up waiting, so that the snapshot is closed.
    is_stalled: bool,
}

impl Destination {
    fn send(&mut self, head: &Head<'_>, line: &[u8]) -> Result<(), Coded> {
        check_cascades(head)?;
        if let Some(guard) = &self.guard
            && let Some(warning) = guard.check(head, line)?
        {
            note(format!("plimsoll tail: warning: {} ({})", warning.text, warning.code));
        }
        let mut messages = Vec::new();
        match &mut self.encoding {
            Encoding::Lines if head.is_progress() => {}
            Encoding::Lines => messages.push(Message {
                database: String::new(),
                table: String::new(),
                key: None,
                value: Some(line.trim_ascii_end().to_vec()),
            }),
            // The guard has decided about the others.
            _ if !head.is_row() => {}
            Encoding::Rows => rows::encode(line, &mut messages)?,
            Encoding::Debezium(encoder) => encoder.encode(line, &mut messages)?,
        }
        for message in messages {
            let number =
                self.ledger.add(message.key.iter().chain(&message.value).map(Vec::len).sum());
            // No position follows a message that was not sent.
            self.transport.send(number, message).inspect_err(|_| self.ledger.confirm(number))?;
        }
        if !head.is_progress() {
            self.in_snapshot = head.snapshot && head.op != Some("snapshot_end");
        }
        head.end().into_iter().for_each(|token| self.ledger.reached(token));
        Ok(())
    }

    /// Waits until at most `bytes` are unconfirmed, or a message is refused. Returns `false` if it has given up, after
    /// `timeout` without a confirmation.
    fn wait(&mut self, bytes: usize, timeout: Duration) -> bool {
        let mut state = self.ledger.wait(bytes, Duration::ZERO);
        loop {
            self.refusal = self.refusal.take().or_else(|| self.transport.refusal());
            if self.refusal.is_some() {
                return true;
            }
            let now = Instant::now();
            if let Some(line) = self.waiting.report(&state, now) {
                let error = self.waiting.lasts().then_some(Code::DESTINATION_WAIT);
                self.progress.set_errors(Origin::Destination, error);
                note(line);
            }
            if state.bytes <= bytes {
                return true;
            }
            if state.silent_since.is_some_and(|since| now - since >= timeout) {
                return false;
            }
            state = self.ledger.wait(bytes, POLL);
        }
    }

    fn failure(&self) -> Option<io::Error> {
        self.refusal.as_ref().or(self.stop.as_ref()).cloned().map(io::Error::other)
    }
}

impl Sink for Destination {
    fn confirms_later(&self) -> bool {
        true
    }

    fn backlog(&self) -> Backlog {
        match self.ledger.wait(0, Duration::ZERO).bytes {
            _ if self.is_stalled => Backlog::Stalled,
            0 if self.stop.is_none() => Backlog::None,
            _ => Backlog::Unconfirmed,
        }
    }

    fn write(&mut self, head: &Head<'_>, line: &[u8]) -> io::Result<()> {
        if self.stop.is_none() && self.refusal.is_none() {
            self.stop = self.send(head, line).err();
        }
        Ok(())
    }

    /// A failure is returned only after the last position before it, so that its remedy skips nothing.
    fn flush(&mut self) -> io::Result<Option<String>> {
        let may_give_up = self.in_snapshot && !self.is_stalled && self.stop.is_none();
        let bytes = if self.stop.is_some() { 0 } else { WINDOW_BYTES };
        self.is_stalled =
            !self.wait(bytes, if may_give_up { SNAPSHOT_WAIT } else { Duration::MAX });
        match self.ledger.take_delivered() {
            Some(token) => Ok(Some(token)),
            None => self.failure().map_or(Ok(None), Err),
        }
    }

    fn finish(&mut self) -> io::Result<Option<String>> {
        self.wait(0, Duration::MAX);
        self.failure().map_or_else(|| Ok(self.ledger.take_delivered()), Err)
    }
}

impl Target {
    /// Starts to connect.
    pub fn open(self, progress: Progress) -> anyhow::Result<Destination> {
        let (ledger, name) = (Arc::new(Ledger::default()), self.name());
        let encoding = match (&self.debezium_prefix, &self.address) {
            (Some(prefix), _) => Encoding::Debezium(Box::new(debezium::Encoder::new(prefix))),
            (None, options::Address::Kafka(_)) => Encoding::Rows,
            (None, options::Address::Webhook(_)) => Encoding::Lines,
        };
        let allowed =
            self.allow_stale.as_deref().map(str::parse::<crate::feed::Tables>).transpose()?;
        let guard = (!matches!(encoding, Encoding::Lines))
            .then_some(Guard { allowed, has_destination: true });
        let transport: Box<dyn Transport> = match self.address {
            options::Address::Kafka(topics) => Box::new(topics.open(ledger.clone())?),
            options::Address::Webhook(endpoint) => Box::new(endpoint.open(ledger.clone())?),
        };
        Ok(Destination {
            transport,
            ledger,
            encoding,
            guard,
            waiting: Waiting::new(name),
            progress,
            stop: None,
            refusal: None,
            in_snapshot: false,
            is_stalled: false,
        })
    }
}
