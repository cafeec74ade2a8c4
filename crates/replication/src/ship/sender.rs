//! Keeps one member's log up to date: attaches, finds the common point, sends frames and receives reports.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::blocking::blocking;
use plimsoll_node::cluster::{
    AckWhen, ErrorClass, Grant, MemberAddress, MemberName, Shipper, Voter, causes,
};
use plimsoll_node::poll;
use plimsoll_node::wire::{self, Identity, Message};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use wal::{Frame, LogPoint, Lsn};

use super::commit_delay::{self, CommitDelay};
use super::error;
use super::message::{self, AppendHead, Ask, MESSAGE_BYTES, MemberLog, Report, kind};
use super::past::{self, Past};
use super::{Window, adopt, request};
use crate::archive::Archive;
use crate::log::{self, LogHandle, history};
use crate::quorum::Reported;

/// Bytes sent to a member and not yet reported flushed: bounds what waits in its queues.
const IN_FLIGHT_BYTES: usize = 16 << 20;

/// An idle shipper sends a keep-alive at least this often, and a member answers as often.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_millis(500);

/// The sender reconnects to a member that sends nothing for this long.
const SILENCE: Duration = Duration::from_secs(10);

/// Pauses between attempts to reach a member.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// An event that a sender reports to its epoch.
#[derive(Debug)]
pub enum PeerEvent {
    /// A member's progress with this shipper.
    Reported { voter: Voter, reported: Reported },
    /// The member has promised another epoch.
    Fenced { member: MemberName, promised: Shipper },
    /// A member connected, disconnected or is not a voter. For status output.
    State {
        member: MemberName,
        /// `None` if the member is healthy.
        trouble: Option<String>,
    },
    /// The member's log lacks records that it has reported (I16). The coordinator must be told: it stores each log's
    /// position only once a second, and not while it is down.
    Shortened(wal::Epoch, Voter),
    /// The local log is corrupt at records that the member needs. The sender retries after the repair.
    Damaged { member: MemberName, trouble: String },
    /// This agent's own log cannot be read: the epoch is over.
    Broken(Error),
}

/// What all senders of an epoch share.
#[derive(Debug, Clone)]
pub struct SenderContext {
    pub identity: Identity,
    pub grant: Arc<Grant>,
    /// This member's own log.
    pub log: LogHandle,
    /// The source of records that the local log has deleted.
    pub archive: Option<Archive>,
    pub window: Arc<Window>,
    pub commit: watch::Receiver<Option<Lsn>>,
    /// Bounded, so that a busy epoch slows its senders down.
    pub events: mpsc::Sender<PeerEvent>,
}

/// The position that a member's log is known to have reached in this epoch.
#[derive(Debug, Clone)]
pub struct Reached {
    voter: Voter,
    point: LogPoint,
    /// The member reconnected without `point`, and so perhaps without its promises. Even after catching up, it is not
    /// a voter in this epoch (I16).
    lost: bool,
}

/// Keeps `member` up to date until stopped or fenced, and reconnects as needed. `reached` is the position that the
/// member has reported in this epoch.
pub async fn keep(
    member: MemberAddress,
    reached: &mut Option<Reached>,
    context: SenderContext,
    stop: CancellationToken,
) {
    let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        let mut sender = Sender {
            member: &member,
            context: &context,
            next: Lsn::FIRST,
            before: None,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            commit_sent: None,
            commit_delay: CommitDelay::default(),
            begins: None,
            reached,
        };
        let ended = tokio::select! {
            () = stop.cancelled() => return,
            ended = sender.session(&mut pause) => ended,
        };
        let Err(error) = ended;
        let member = member.member.clone();
        tracing::debug!(peer = %member, error = %causes(&error), "sender paused");
        let event = if let Some(&error::Fenced { promised, .. }) = error.cause() {
            PeerEvent::Fenced { member, promised }
        } else if let Some(wal::Error::Damaged { .. }) = error.cause() {
            PeerEvent::Damaged { member, trouble: causes(&error) }
        } else if error.class() == ErrorClass::Fatal {
            PeerEvent::Broken(error)
        } else {
            PeerEvent::State { member, trouble: Some(causes(&error)) }
        };
        if context.events.send(event).await.is_err() {
            return;
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = pause.wait() => {}
        }
    }
}

/// The timeout for a message of this size. It allows for 1 MiB/s, so that a large transaction on a slow link is not
/// mistaken for a dead peer.
pub(super) fn message_timeout(bytes: usize) -> Duration {
    SILENCE + Duration::from_secs((bytes >> 20) as u64)
}

/// Never returned: a session ends only by an error.
enum Never {}

struct Sender<'a> {
    member: &'a MemberAddress,
    context: &'a SenderContext,
    next: Lsn,
    before: Option<LogPoint>,
    in_flight: VecDeque<(Lsn, usize)>,
    in_flight_bytes: usize,
    commit_sent: Option<Lsn>,
    commit_delay: CommitDelay,
    /// The beginning to send to a member whose log is empty.
    begins: Option<Arc<wal::Beginning>>,
    /// The member's log must still hold this position when it reconnects.
    reached: &'a mut Option<Reached>,
}

impl Sender<'_> {
    fn wire(&self, source: wire::Error) -> Error {
        error::connection(&self.member.member, source)
    }

    async fn session(&mut self, pause: &mut Backoff) -> Result<Never, Error> {
        let (to, mut from) = request::connect(self.member, &self.context.identity).await?.split();
        let mut to = to.with_deadline(message_timeout(message::LIMIT));
        let applied_at_once = self.context.grant.ack == AckWhen::Applied;
        let member_log = request::ask(
            self.member,
            &mut to,
            &mut from,
            kind::ATTACH,
            kind::ATTACHED,
            Ask { shipper: self.context.grant.shipper, applied_at_once },
        )
        .await?;
        let voter = member_log.voter.clone();
        let counted = self.start_after_common(&member_log).await?;
        self.begin(&mut to, &mut from).await?;
        self.emit(PeerEvent::State { member: voter.member.clone(), trouble: counted.clone() })
            .await;
        let mut end = self.context.window.end();
        let mut commit = self.context.commit.clone();
        let mut written = self.context.log.progress();
        let mut tick = poll::interval(KEEP_ALIVE);
        let mut last_received = Instant::now();
        // Postponing one timer is free, while a new one for each commit would cost two system calls.
        let mut held_until = pin!(sleep_until(last_received));
        let (mut cursor, mut past) = (None, Past::default());
        loop {
            let frames = self.collect(&mut cursor, &mut past).await?;
            if !frames.is_empty() || !self.lags() {
                // Resetting earlier would retry a failing archive without backoff.
                pause.reset();
            }
            let commit_unsent = *commit.borrow() > self.commit_sent;
            let held = if commit_unsent && frames.is_empty() { self.held() } else { None };
            if let Some(until) = held {
                held_until.as_mut().reset(until);
            }
            let ready = !frames.is_empty() || (commit_unsent && held.is_none());
            if ready {
                let now = *commit.borrow_and_update();
                self.send(&mut to, frames, now).await?;
            }
            let more = ready && self.lags() && self.in_flight_bytes < IN_FLIGHT_BYTES;
            if more {
                // Let reports that have arrived be read, without waiting for any.
                tokio::task::yield_now().await;
            }
            tokio::select! {
                biased;
                message = from.next() => {
                    last_received = Instant::now();
                    let message = message.map_err(|error| self.wire(error))?;
                    let message = message.ok_or_else(|| self.closed())?;
                    self.on_message(message, &voter, counted.is_none()).await?;
                }
                () = std::future::ready(()), if more => {}
                _ = end.changed() => {}
                _ = commit.changed() => {}
                () = past.arrive(), if past.is_open() => {}
                () = &mut held_until, if held.is_some() => {}
                // Frames that left the window are looked for on disk once they are written there.
                _ = written.changed(), if self.lags() => {}
                _ = tick.tick() => {
                    // Allow time for the bytes in flight to be flushed and reported.
                    if last_received.elapsed() > message_timeout(self.in_flight_bytes) {
                        return Err(self.silent());
                    }
                    let now = *commit.borrow_and_update();
                    self.send(&mut to, Vec::new(), now).await?;
                }
            }
        }
    }

    /// Starts after the last record that both logs hold. Returns the reason if the member must not vote (I16).
    async fn start_after_common(
        &mut self,
        member_log: &MemberLog,
    ) -> Result<Option<String>, Error> {
        self.before = history::last_common(&self.context.window.history(), &member_log.epochs);
        self.next = Lsn::after(self.before.map(|point| point.lsn));
        self.check_begins(member_log).await?;
        let known = self.reached.as_ref().filter(|known| known.voter == member_log.voter);
        let lacks =
            |known: &&Reached| known.lost || !history::holds(&member_log.epochs, known.point);
        let known = known.filter(lacks).map(|known| known.point);
        // Another incarnation is still sent frames, and its reports are forwarded: the tracker distinguishes voters,
        // and a joint change may make it one. A shortened log of the same incarnation must not vote.
        let lost = match adopt::counts(&self.context.grant, member_log) {
            Err(adopt::NotCounted::Shortened { reached, .. }) => Some(reached),
            _ => known,
        };
        let Some(reached) = lost else { return Ok(None) };
        let voter = member_log.voter.clone();
        let reason = adopt::NotCounted::Shortened { member: voter.member.clone(), reached };
        *self.reached = Some(Reached { voter: voter.clone(), point: reached, lost: true });
        self.emit(PeerEvent::Shortened(self.context.grant.shipper.epoch, voter)).await;
        Ok(Some(reason.to_string()))
    }

    /// Checks that this log or the archive still has the member's next record. An empty log can begin where this one
    /// does.
    async fn check_begins(&mut self, member_log: &MemberLog) -> Result<(), Error> {
        let Some(beginning) = self.context.log.reader().beginning() else { return Ok(()) };
        let first = beginning.last().lsn.next();
        if self.next >= first {
            return Ok(());
        }
        if member_log.tail.is_some() {
            let (archive, reader) = (self.context.archive.as_ref(), self.context.log.reader());
            let between = (self.next, first);
            return past::check_archived(archive, reader, &self.member.member, between).await;
        }
        (self.before, self.next) = (Some(beginning.last()), first);
        self.begins = Some(beginning);
        Ok(())
    }

    /// Lets an empty log begin where this one does.
    async fn begin(
        &mut self,
        to: &mut wire::Sender,
        from: &mut wire::Receiver,
    ) -> Result<(), Error> {
        let Some(beginning) = self.begins.take() else { return Ok(()) };
        let sent = to.send(kind::BEGIN, &[&beginning.encode()]).await;
        sent.map_err(|error| self.wire(error))?;
        loop {
            let message = timeout(SILENCE, from.next()).await.map_err(|_| self.silent())?;
            let message = message.map_err(|error| self.wire(error))?;
            match message.ok_or_else(|| self.closed())? {
                message if message.kind == kind::BEGUN => return Ok(()),
                message if message.kind == kind::REFUSED => return Err(self.refused(&message)),
                // A report sent before the member handled BEGIN.
                message if message.kind == kind::REPORT => {}
                message => {
                    return Err(self.bad(message.kind, "expected a \"begun\" message".to_owned()));
                }
            }
        }
    }

    fn held(&mut self) -> Option<Instant> {
        let limit = commit_delay::limit(self.context.grant.ack, self.context.window.has_readers());
        self.commit_delay.until(limit, Instant::now())
    }

    fn lags(&self) -> bool {
        self.context.window.end().borrow().is_some_and(|end| end.lsn >= self.next)
    }

    /// The next frames, from memory or disk, up to this member's in-flight limit.
    async fn collect(
        &mut self,
        cursor: &mut Option<wal::Cursor>,
        past: &mut Past,
    ) -> Result<Vec<Frame>, Error> {
        let mut frames = Vec::new();
        let mut bytes = 0;
        let end = self.context.window.end().borrow().map(|end| end.lsn);
        while Some(self.next) <= end
            && bytes < MESSAGE_BYTES
            && self.in_flight_bytes < IN_FLIGHT_BYTES
        {
            let frame = match self.context.window.frame(self.next) {
                Some(frame) => {
                    *cursor = None;
                    frame
                }
                None => match self.older(cursor, past, end).await? {
                    Some(frame) => frame,
                    None => break,
                },
            };
            let len = frame.bytes().len();
            bytes += len;
            self.in_flight.push_back((frame.last().lsn, len));
            self.in_flight_bytes += len;
            self.next = frame.last().lsn.next();
            frames.push(frame);
        }
        Ok(frames)
    }

    /// Reads a frame that has left the window: from disk, or from the archive if the log begins later.
    async fn older(
        &self,
        cursor: &mut Option<wal::Cursor>,
        past: &mut Past,
        end: Option<Lsn>,
    ) -> Result<Option<Frame>, Error> {
        let first = self.context.log.reader().first_lsn().filter(|&first| self.next < first);
        match (first, &self.context.archive) {
            (Some(first), Some(archive)) => {
                past.take(archive, &self.member.member, self.next, first)
            }
            _ => self.read(cursor, end).await,
        }
    }

    /// Reads from disk on a blocking thread, so that a lagging member does not delay ACKs.
    async fn read(
        &self,
        cursor: &mut Option<wal::Cursor>,
        end: Option<Lsn>,
    ) -> Result<Option<Frame>, Error> {
        let written = self.context.log.progress().borrow().written.map(|point| point.lsn);
        let Some(up_to) = written.min(end).filter(|&up_to| up_to >= self.next) else {
            return Ok(None);
        };
        let (reader, next, begun) = (self.context.log.reader().clone(), self.next, cursor.take());
        let reading = blocking(move || -> Result<_, wal::Error> {
            let mut cursor = match begun {
                Some(cursor) => cursor,
                None => reader.cursor(next)?,
            };
            let frame = cursor.next_frame(up_to)?;
            Ok((cursor, frame))
        });
        let (read, frame) = reading.await.map_err(|_| log::Error::Stopped)??;
        *cursor = Some(read);
        Ok(frame)
    }

    async fn send(
        &mut self,
        to: &mut wire::Sender,
        frames: Vec<Frame>,
        commit: Option<Lsn>,
    ) -> Result<(), Error> {
        let head = AppendHead { shipper: self.context.grant.shipper, commit, before: self.before }
            .encode();
        let mut parts: Vec<&[u8]> = Vec::with_capacity(1 + frames.len());
        parts.push(&head);
        parts.extend(frames.iter().map(|frame| &frame.bytes()[..]));
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        match timeout(message_timeout(bytes), to.send(kind::APPEND, &parts)).await {
            Ok(sent) => sent.map_err(|error| self.wire(error))?,
            Err(_) => return Err(self.silent()),
        }
        self.commit_sent = commit;
        if let Some(last) = frames.last() {
            self.before = Some(last.last());
        }
        self.commit_delay.sent(!frames.is_empty(), Instant::now());
        Ok(())
    }

    async fn on_message(
        &mut self,
        message: Message,
        voter: &Voter,
        counted: bool,
    ) -> Result<(), Error> {
        match message.kind {
            kind::REPORT => {
                let report = Report::decode(message.body)
                    .map_err(|reason| self.bad(kind::REPORT, reason))?;
                if report.shipper == self.context.grant.shipper {
                    self.reported(report, voter, counted).await;
                }
                Ok(())
            }
            kind::REFUSED => Err(self.refused(&message)),
            other => Err(self.bad(other, "unexpected message from a member".to_owned())),
        }
    }

    async fn reported(&mut self, report: Report, voter: &Voter, counted: bool) {
        while let Some(&(last, bytes)) = self.in_flight.front() {
            if Some(last) > report.flushed {
                break;
            }
            self.in_flight.pop_front();
            self.in_flight_bytes -= bytes;
        }
        if !counted {
            return;
        }
        if let Some(point) = report.flushed.and_then(|lsn| self.context.window.point(lsn)) {
            *self.reached = Some(Reached { voter: voter.clone(), point, lost: false });
        }
        // A PostgreSQL replica applies too, but must not release a COMMIT: routers do not read there.
        let applied = report.applied.filter(|_| self.member.has_server);
        let reported = Reported { flushed: report.flushed, applied };
        self.emit(PeerEvent::Reported { voter: voter.clone(), reported }).await;
    }

    async fn emit(&self, event: PeerEvent) {
        // A closed channel means that the epoch has ended, which `stop` will signal.
        let _ = self.context.events.send(event).await;
    }

    fn refused(&self, message: &Message) -> Error {
        request::refusal(&self.member.member, message)
    }

    fn bad(&self, kind: u8, reason: String) -> Error {
        error::invalid_message(&self.member.member, kind, reason)
    }

    fn closed(&self) -> Error {
        error::closed(&self.member.member)
    }

    fn silent(&self) -> Error {
        error::silent(&self.member.member, SILENCE.as_secs())
    }
}
