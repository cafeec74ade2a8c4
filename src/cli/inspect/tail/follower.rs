//! Reads one agent's feed after another, prints each line once, and acknowledges what is printed.

use std::collections::HashSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::process::ExitCode;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use plimsoll_node::cut::{Cut, parse_timestamp};
use serde::{Deserialize, Serialize};

use super::delivery::{self, Delivery};
use super::inlet::Inlet;
use super::merge::{Content, Item};
use super::script::Script;
use super::silence::{SILENCE_MAX, Watched};
use super::snapshot::{self, Snapshot};
use super::{Args, WITHIN};
use crate::explain::{Code, Coded};
use crate::http::{Answer, Client};
use crate::terminal::output::note;

/// The interval between acknowledgements while lines arrive continuously.
const ACK_EVERY: Duration = Duration::from_millis(100);
/// While the stored position lags, the interval between keep-alives to the coordinator.
pub(super) const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(60);
/// Between attempts, at the next agent each time.
const PAUSE: Duration = Duration::from_millis(500);
/// How often a resumable snapshot may fail at the same checkpoint.
const SNAPSHOT_ATTEMPTS: u32 = 10;
/// A row of 1 GiB, its bytes in base64, before and after.
const LINE_MAX: u64 = 4 << 30;

/// The fields of a feed line that the follower reads.
#[derive(Deserialize)]
struct Head {
    lsn: Option<u64>,
    #[serde(default)]
    index: u64,
    #[serde(default)]
    last: bool,
    op: Option<String>,
    token: Option<String>,
    timestamp: Option<String>,
    error: Option<String>,
    code: Option<Code>,
    /// In an error line: the snapshot can be resumed.
    #[serde(default)]
    retry: bool,
    #[serde(default)]
    snapshot: bool,
    #[serde(default)]
    warnings: Vec<Warning>,
}

#[derive(Deserialize, PartialEq, Eq, Hash)]
struct Warning {
    code: String,
    message: String,
}

#[derive(Serialize)]
struct Acknowledge<'a> {
    token: Option<&'a str>,
}

/// Why a feed has ended.
enum End {
    /// A temporary failure: retry.
    Lost(String),
    /// A permanent failure.
    Refused(Coded),
}

/// With an `inlet`, the lines go there instead of to standard output.
pub(super) fn run(
    client: Client,
    args: Args,
    script: Option<Script>,
    inlet: Option<Inlet>,
) -> anyhow::Result<ExitCode> {
    let mut tail = Tail {
        client,
        script,
        inlet,
        snapshot: Snapshot::None,
        new: false,
        printed: None,
        whole: None,
        delivery: Delivery::to_stdout()?,
        owed: None,
        args,
        acked_at: Instant::now(),
        read_timeout: SILENCE_MAX,
        reached: None,
        complained: false,
        warned: HashSet::new(),
        stalled: Default::default(),
    };
    if let Some(script) = &mut tail.script {
        // The target has applied up to this token, so the log need not be kept before it.
        tail.owed = tail.args.from.clone().filter(|from| is_token(from));
        let mut out = io::stdout().lock();
        script.begin(&mut out)?;
        if tail.args.snapshot {
            script.require_new_target(&mut out)?;
        }
        out.flush()?;
    }
    for attempt in 0_usize.. {
        let Some(agent) = tail.args.agent.get(attempt % tail.args.agent.len().max(1)).cloned()
        else {
            break;
        };
        let end = tail.follow(&agent)?;
        tail.inlet.as_mut().map_or(Ok(()), Inlet::flush)?;
        match end {
            End::Refused(why) if why.code == Code::CONSUMER && tail.args.from_if_new.is_some() => {
                tail.args.from = tail.args.from_if_new.take();
                continue;
            }
            End::Refused(why) => {
                tail.snapshot.interrupted(&why.text)?;
                return Err(why.into());
            }
            End::Lost(why) => {
                tail.snapshot.interrupted(&why)?;
                tail.complain(&format!("{agent}: {why}; trying again"));
            }
        }
        std::thread::sleep(PAUSE);
    }
    Ok(ExitCode::FAILURE)
}

fn is_token(from: &str) -> bool {
    !matches!(from, "earliest" | "latest") && !Cut::is_meant(from)
}

struct Tail {
    client: Client,
    args: Args,
    /// Set for a feed in SQL.
    script: Option<Script>,
    inlet: Option<Inlet>,
    snapshot: Snapshot,
    /// The coordinator does not know the consumer yet.
    new: bool,
    /// The last line printed: LSN, index.
    printed: Option<(u64, u64)>,
    /// Token of the last whole transaction, or progress.
    whole: Option<String>,
    delivery: Delivery<String>,
    /// The token to acknowledge next.
    owed: Option<String>,
    acked_at: Instant,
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

impl Tail {
    /// Follows one agent's feed until it ends. Only errors of standard output are returned as `Err`.
    fn follow(&mut self, agent: &str) -> io::Result<End> {
        self.deliver()?;
        if let Err(why) = self.acknowledge(agent) {
            return Ok(End::Lost(why));
        }
        let path = self.path();
        self.new = false;
        let (status, body) = match self.client.stream(agent, &path, WITHIN) {
            Ok(answer) => answer,
            Err(error) => return Ok(End::Lost(crate::cluster::causes(&error))),
        };
        // A snapshot, and a large transaction in SQL, have no progress lines.
        let may_pause =
            self.script.is_some() || self.args.snapshot || self.args.snapshot_tables.is_some();
        let body = if may_pause { body } else { Box::new(Watched::new(body, self.read_timeout)?) };
        let mut lines = BufReader::with_capacity(64 << 10, body);
        if status != 200 {
            return Ok(refusal(status, &mut lines));
        }
        if self.whole.is_none() && self.acknowledges() {
            // Passing a token with `--from` means that the reader has handled everything before it.
            self.owed = self.args.from.clone().filter(|from| is_token(from));
        }
        let mut out: Box<dyn Write> =
            if self.inlet.is_some() { Box::new(io::sink()) } else { Box::new(io::stdout().lock()) };
        let (mut line, mut delivered_at) = (Vec::new(), Instant::now());
        loop {
            line.clear();
            match (&mut lines).take(LINE_MAX).read_until(b'\n', &mut line) {
                Ok(_) if line.ends_with(b"\n") => {}
                Ok(_) => return Ok(End::Lost("the feed has ended".to_owned())),
                Err(error) => {
                    // The agent may need longer, to read the archive or its whole log.
                    if error.kind() == io::ErrorKind::TimedOut {
                        self.read_timeout = self.read_timeout.saturating_mul(2);
                    }
                    return Ok(End::Lost(error.to_string()));
                }
            }
            let Ok(head) = serde_json::from_slice::<Head>(&line) else {
                return Ok(End::Lost("the response is not a change feed".to_owned()));
            };
            if let (Some(error), Some(code)) = (&head.error, head.code) {
                return Ok(match code {
                    Code::FEED_FULL | Code::LOG_CUT => End::Lost(error.clone()),
                    _ if head.retry => self.retry_snapshot(code, error),
                    _ => End::Refused(Coded::new(code, error.clone())),
                });
            }
            self.take(head, &line, &mut out)?;
            // Acknowledge before blocking on the next line.
            let more = lines.buffer().contains(&b'\n');
            if !more || delivered_at.elapsed() >= ACK_EVERY {
                delivered_at = Instant::now();
                out.flush()?;
                self.deliver()?;
                self.args.flushed.store(self.reached.unwrap_or(0), Ordering::Relaxed);
                self.inlet.as_mut().map_or(Ok(()), Inlet::flush)?;
                if let Err(why) = self.acknowledge(agent) {
                    // The feed continues. The acknowledgement is retried after the next line.
                    self.complain(&format!("{agent}: cannot acknowledge: {why}"));
                }
            }
        }
    }

    /// Whether the position of the printed lines is stored.
    fn acknowledges(&self) -> bool {
        self.args.consumer.is_some() && !self.args.no_ack && self.script.is_none()
    }

    /// Call it before an acknowledgement.
    fn deliver(&mut self) -> io::Result<()> {
        if self.acknowledges() {
            io::stdout().flush()?;
            self.owed = self.delivery.delivered()?.pop().or(self.owed.take());
        }
        Ok(())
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
        let placed = self.script.is_some() && from.is_some_and(|from| is_token(from)) && !self.new;
        let placed = placed || self.script.is_none() && self.whole.is_some();
        if let Some(consumer) = self.args.consumer.as_ref().filter(|_| !placed) {
            add("consumer", consumer.as_str());
        }
        if let Some(from) = from {
            add("from", from);
        } else if self.args.snapshot {
            add("snapshot", "true");
        }
        if self.script.is_some() {
            add("format", "sql");
        }
        if self.inlet.is_some() {
            add("progress_interval", "10ms");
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
        if let Some(tables) =
            self.args.snapshot_tables.as_ref().filter(|_| self.snapshot != Snapshot::Complete)
        {
            add("snapshot_tables", tables);
        }
        self.args.content.parameters(self.whole.is_some(), add);
        path
    }

    fn take(&mut self, head: Head, line: &[u8], out: &mut impl Write) -> io::Result<()> {
        let place = head.lsn.map(|lsn| (lsn, head.index));
        let progress = head.op.as_deref() == Some("progress");
        if head.lsn > self.reached {
            (self.reached, self.read_timeout) = (head.lsn, SILENCE_MAX);
        }
        for warning in head.warnings {
            if !self.warned.contains(&warning) {
                self.note(&format!("warning: {} ({})", warning.message, warning.code));
                self.warned.insert(warning);
            }
        }
        if let Some(inlet) = &mut self.inlet {
            let timestamp = head.timestamp.as_deref().and_then(parse_timestamp);
            let timestamp = timestamp.ok_or_else(|| io::Error::other("a line has no timestamp"))?;
            let content = match head.op.as_deref() {
                Some("progress") => Content::Progress,
                Some("xa") => Content::Xa(serde_json::from_slice(line)?),
                _ if place <= self.printed => return Ok(()),
                _ => {
                    self.printed = place;
                    Content::Change(inlet.labeled(line))
                }
            };
            let end = head.token.filter(|_| progress || head.last);
            self.whole = end.clone().or(self.whole.take());
            self.complained = false;
            inlet.add(Item { timestamp, end, content });
            return Ok(());
        }
        // Printed before the feed was lost. A snapshot may have the LSN of the change before it.
        if !progress && !head.snapshot && place <= self.printed {
            return Ok(());
        }
        let resumes = head.token.as_deref().is_some_and(snapshot::is_checkpoint);
        let op = head.op.as_deref().filter(|_| !resumes);
        let Some(first) = self.snapshot.take(op, line) else { return Ok(()) };
        match &mut self.script {
            Some(script) => script.write(line, out)?,
            // Without changes, no write would fail.
            None if progress && delivery::is_closed(io::stdout())? => {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            None if progress => {}
            None => {
                [&first, line].into_iter().try_for_each(|line| out.write_all(line))?;
                self.delivery.wrote(first.len() + line.len());
            }
        }
        if !progress && !head.snapshot {
            self.printed = place;
        }
        if progress || head.last {
            self.whole = head.token.clone();
            if let Some(token) = head.token.filter(|_| self.acknowledges()) {
                self.delivery.reached(token);
            }
        }
        Ok(())
    }

    fn acknowledge(&mut self, agent: &str) -> Result<(), String> {
        let token = self.owed.as_deref();
        let keeps_alive = self.acknowledges()
            && self.whole.is_some()
            && self.acked_at.elapsed() >= KEEP_ALIVE_EVERY;
        let Some(consumer) = self.args.consumer.as_ref().filter(|_| token.is_some() || keeps_alive)
        else {
            return Ok(());
        };
        let path = format!("/v1/consumers/{consumer}");
        let answer = self.client.post(agent, &path, Some(&Acknowledge { token }));
        self.acked_at = Instant::now();
        match answer {
            Ok(Answer { status: 200, .. }) => {
                self.owed = None;
                self.complained = false;
                Ok(())
            }
            Ok(Answer { status: 409, .. }) if self.script.is_some() => {
                // Opening the feed creates the consumer, at this position.
                (self.owed, self.new) = (None, true);
                Ok(())
            }
            Ok(Answer { status, text }) => Err(format!("{status}: {}", text.trim_end())),
            Err(error) => Err(crate::cluster::causes(&error)),
        }
    }

    fn note(&self, text: &str) {
        let cluster = self.inlet.as_ref().map(|inlet| format!("{}: ", inlet.label));
        note(format!("plimsoll tail: {}{text}", cluster.unwrap_or_default()));
    }

    /// Prints only the first of consecutive failures.
    fn complain(&mut self, why: &str) {
        if !self.complained {
            self.note(why);
        }
        self.complained = true;
    }
}

fn refusal(status: u16, lines: &mut impl Read) -> End {
    let mut text = String::new();
    // A refusal is short. If the body cannot be read, only the status is reported.
    let _ = lines.take(64 << 10).read_to_string(&mut text);
    let reported = serde_json::from_str::<Head>(&text).ok();
    let reported = reported.and_then(|head| Some(Coded::new(head.code?, head.error?)));
    match (status, reported) {
        (500.., Some(why)) => End::Lost(format!("{} ({})", why.text, why.code)),
        (_, Some(why)) => End::Refused(why),
        (_, None) => End::Lost(format!(
            "unexpected response with HTTP status {status}; check that this is an agent.http address"
        )),
    }
}

/// Percent-encodes a query value. Table names may need it; tokens and consumer names do not.
fn encoded(text: &str) -> String {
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
