//! Prints a feed on standard output, as JSON lines, as Debezium's messages or as a script.

use std::fs::File;
use std::io::{self, BufWriter, Write};

use super::delivery::Delivery;
use super::head::{Head, is_checkpoint};
use super::message_lines::{self, MessageLines};
use super::script::Script;
use super::sink::Sink;
use super::undelivered::Undelivered;
use super::{Args, Format, stdout};
use crate::explain::{Code, Coded};

pub(super) struct Printer {
    out: BufWriter<Out>,
    /// Only its target knows what it has applied, so no position of a script is delivered.
    script: Option<Script>,
    messages: Option<MessageLines>,
    delivery: Delivery<String>,
    snapshot: Snapshot,
}

/// Behind the buffer, so that keeping the output costs nothing for each line.
struct Out {
    file: File,
    undelivered: Option<Undelivered>,
}

impl Write for Out {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.file.write(bytes)?;
        self.undelivered.iter().for_each(|it| it.wrote(&bytes[..count]));
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Printer {
    /// With `--snapshot`, a script refuses a target that has rows already.
    pub fn new(
        mut script: Option<Script>,
        args: &Args,
        undelivered: Option<Undelivered>,
    ) -> io::Result<Printer> {
        let mut out = if script.is_some() { stdout::buffered()? } else { stdout::for_lines()? };
        if let Some(script) = &mut script {
            script.begin(&mut out)?;
            if args.snapshot {
                script.require_new_target(&mut out)?;
            }
        }
        let delivery: Delivery<String> = Delivery::to_stdout()?;
        undelivered.iter().for_each(|it| it.trail_by(delivery.trailing_bytes()));
        let (capacity, file) = (out.capacity(), out.into_inner()?);
        let out = BufWriter::with_capacity(capacity, Out { file, undelivered });
        let is_debezium = matches!(args.format, Format::Debezium);
        let messages = is_debezium.then(|| MessageLines::new(&args.topic_prefix));
        Ok(Printer { out, script, messages, delivery, snapshot: Snapshot::None })
    }
}

impl Sink for Printer {
    fn takes_parts(&self) -> bool {
        self.script.is_none() && self.messages.is_none()
    }

    fn opened(&mut self) -> io::Result<()> {
        let Some(undelivered) = &self.out.get_ref().undelivered else { return Ok(()) };
        let lines = undelivered.take_earlier()?;
        if !lines.is_empty() && lines.starts_with(message_lines::START) != self.messages.is_some() {
            let text = "the state directory has lines that the last run's reader may have lost, and they have \
                        another --format. Repeat the last command into a file to get them";
            return Err(io::Error::other(Coded::new(Code::CONSUMER_OPTIONS, text)));
        }
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            self.out.write_all(line)?;
            self.delivery.wrote(line.len());
            if Head::read(line).is_some_and(|head| head.last) {
                // The stored position is past it already.
                self.delivery.reached(String::new());
            }
        }
        self.out.flush()
    }

    fn write(&mut self, head: &Head<'_>, line: &[u8]) -> io::Result<()> {
        // Another snapshot would not delete the rows of this one at the consumers of messages.
        if head.snapshot && head.op == Some("snapshot_start") && self.messages.is_none() {
            self.out.get_ref().undelivered.iter().for_each(Undelivered::snapshot_starts);
        }
        let op = head.op.filter(|_| head.snapshot && !head.token.is_some_and(is_checkpoint));
        let Some(first) = self.snapshot.take(op, line) else { return Ok(()) };
        if let Some(messages) = &mut self.messages {
            self.delivery.wrote(messages.write(head, line, &mut self.out)?);
        }
        match &mut self.script {
            Some(script) => return script.write(line, &mut self.out),
            // Without changes, no write would fail.
            None if head.is_progress() => stdout::check_open()?,
            None if self.messages.is_some() => {}
            None => {
                [&first, line].into_iter().try_for_each(|line| self.out.write_all(line))?;
                self.delivery.wrote(first.len() + line.len());
            }
        }
        head.end().into_iter().for_each(|token| self.delivery.reached(token.to_owned()));
        Ok(())
    }

    fn flush(&mut self) -> io::Result<Option<String>> {
        self.out.flush()?;
        let delivered = self.delivery.delivered().pop().filter(|token| !token.is_empty());
        match &self.out.get_ref().undelivered {
            Some(undelivered) => undelivered.flushed(self.delivery.progress(), delivered),
            None => Ok(delivered),
        }
    }

    /// Nothing tells whether a pipe's reader will handle its last lines, so the position trails at the end too.
    fn finish(&mut self) -> io::Result<Option<String>> {
        let delivered = self.flush()?;
        stdout::check_open().map(|()| delivered)
    }

    fn trails(&self) -> bool {
        self.script.is_some() || self.delivery.progress().1.is_some()
    }

    fn interrupted(&mut self, why: &str) -> Result<(), Coded> {
        self.snapshot.interrupted(why)
    }
}

/// How far a snapshot has got. Without checkpoints it cannot continue, only start again.
enum Snapshot {
    /// None is in progress, or it is resumable.
    None,
    /// The first line is held back, so that the snapshot can still restart unnoticed.
    Started(Vec<u8>),
    Printing,
}

impl Snapshot {
    /// Notes a line. Returns `None` to hold it back, or else what to print before it.
    fn take(&mut self, op: Option<&str>, line: &[u8]) -> Option<Vec<u8>> {
        let next = match (op, &*self) {
            (Some("snapshot_start"), _) => {
                *self = Snapshot::Started(line.to_vec());
                return None;
            }
            (Some("snapshot_end"), _) => Snapshot::None,
            (_, Snapshot::Started(_)) => Snapshot::Printing,
            _ => return Some(Vec::new()),
        };
        match std::mem::replace(self, next) {
            Snapshot::Started(first) => Some(first),
            _ => Some(Vec::new()),
        }
    }

    /// The feed has ended. Another one would print rows twice.
    fn interrupted(&mut self, why: &str) -> Result<(), Coded> {
        match self {
            Snapshot::Printing => {
                let text = format!(
                    "the snapshot is incomplete: {why}. Discard its rows, and run the command again"
                );
                return Err(Coded::new(Code::FEED_SNAPSHOT, text));
            }
            Snapshot::Started(_) => *self = Snapshot::None,
            Snapshot::None => {}
        }
        Ok(())
    }
}
