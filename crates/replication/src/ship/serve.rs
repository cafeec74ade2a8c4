//! A member's side of one connection.

use plimsoll_node::Error;
use plimsoll_node::cluster::{MemberName, Shipper, Voter};
use plimsoll_node::poll;
use plimsoll_node::wire::{self, Connection, Message};
use tokio::sync::{mpsc, watch};
use wal::{Beginning, Lsn, Timestamp};

use super::error;
use super::message::{self, Ask, Fetch, MemberLog, Report, kind};
use super::sender::{KEEP_ALIVE, message_timeout};
use crate::log::{Append, LogHandle, Progress, Refusal};

/// The last record applied to this member's server, and its timestamp.
pub type AppliedPoint = Option<(Lsn, Timestamp)>;

/// Answers `connection` until it closes.
pub async fn serve(
    connection: Connection,
    me: &MemberName,
    log: LogHandle,
    applied: watch::Receiver<AppliedPoint>,
) -> Result<(), Error> {
    let peer = connection.peer().name.clone();
    serve_from(None, (peer, halves(connection)), me, log, applied).await
}

/// Splits a member's connection, and sets its deadline and size limit.
pub fn halves(connection: Connection) -> (wire::Sender, wire::Receiver) {
    let (to, from) = connection.split();
    (to.with_deadline(message_timeout(message::LIMIT)), from.with_limit(message::LIMIT))
}

/// As [`serve`], where the caller has read the `first` message already.
pub async fn serve_from(
    first: Option<Message>,
    (peer, (to, mut from)): (String, (wire::Sender, wire::Receiver)),
    me: &MemberName,
    log: LogHandle,
    mut applied: watch::Receiver<AppliedPoint>,
) -> Result<(), Error> {
    let peer = MemberName::new(peer).unwrap_or_else(|_| me.clone());
    let (refusals, mut refused) = mpsc::channel(1);
    let voter = Voter { member: me.clone(), incarnation: log.incarnation() };
    let mut progress = log.progress();
    let mut member = Serving {
        to,
        peer,
        log,
        voter,
        refusals,
        attached: None,
        applied_at_once: false,
        reported: None,
    };
    if let Some(first) = first {
        member.handle(first).await?;
    }
    let mut tick = poll::interval(KEEP_ALIVE);
    loop {
        tokio::select! {
            message = from.next() => {
                match message.map_err(|source| member.wire(source))? {
                    Some(message) => member.handle(message).await?,
                    None => return Ok(()),
                }
            }
            changed = progress.changed() => {
                changed.map_err(|_| crate::log::Error::Stopped)?;
                let now = progress.borrow_and_update().clone();
                if member.applied_at_once || member.has_flushed(&now) {
                    let applied = *applied.borrow();
                    member.report(&now, applied, false).await?;
                }
            }
            Ok(()) = applied.changed(), if member.applied_at_once => {
                let now = progress.borrow().clone();
                let applied = *applied.borrow_and_update();
                member.report(&now, applied, false).await?;
            }
            Some(refusal) = refused.recv() => member.refuse(refusal).await?,
            _ = tick.tick() => {
                let now = progress.borrow().clone();
                let applied = *applied.borrow();
                member.report(&now, applied, true).await?;
            }
        }
    }
}

struct Serving {
    to: wire::Sender,
    peer: MemberName,
    log: LogHandle,
    voter: Voter,
    refusals: mpsc::Sender<Refusal>,
    attached: Option<Shipper>,
    applied_at_once: bool,
    reported: Option<Report>,
}

impl Serving {
    fn wire(&self, source: wire::Error) -> Error {
        error::connection(&self.peer, source)
    }

    fn bad(&self, kind: u8, reason: impl std::fmt::Display) -> Error {
        error::invalid_message(&self.peer, kind, reason)
    }

    async fn handle(&mut self, message: Message) -> Result<(), Error> {
        match message.kind {
            kind::PROMISE => {
                let ask = self.ask(&message)?;
                match self.log.promise(ask.shipper).await {
                    Ok(log) => self.stand(kind::PROMISED, log).await,
                    Err(crate::log::Error::Refused(refusal)) => self.refuse(refusal).await,
                    Err(error) => Err(error.into()),
                }
            }
            kind::ATTACH => {
                let ask = self.ask(&message)?;
                self.attached = Some(ask.shipper);
                self.applied_at_once = ask.applied_at_once;
                self.reported = None;
                let log = self.log.current_state().await?;
                self.stand(kind::ATTACHED, log).await
            }
            kind::APPEND => self.append(message).await,
            kind::BEGIN => self.begin(&message).await,
            kind::FETCH => {
                let fetch: Fetch = serde_json::from_slice(&message.body)
                    .map_err(|error| self.bad(message.kind, error))?;
                self.fetch(fetch).await
            }
            other => Err(self.bad(other, "not a valid request to a member")),
        }
    }

    fn ask(&self, message: &Message) -> Result<Ask, Error> {
        serde_json::from_slice(&message.body).map_err(|error| self.bad(message.kind, error))
    }

    async fn stand(&mut self, kind: u8, log: crate::log::LogState) -> Result<(), Error> {
        let member_log =
            MemberLog { voter: self.voter.clone(), tail: log.tail, epochs: log.epochs };
        self.to.send_json(kind, &member_log).await.map_err(|source| self.wire(source))
    }

    async fn append(&mut self, message: Message) -> Result<(), Error> {
        let decoded = message::decode_append(message.body);
        let (head, frames) = decoded.map_err(|reason| self.bad(kind::APPEND, reason))?;
        if self.attached != Some(head.shipper) {
            return Err(self.bad(kind::APPEND, "the shipper has not attached"));
        }
        let append = Append {
            shipper: head.shipper,
            before: head.before,
            frames,
            commit: head.commit,
            refusals: self.refusals.clone(),
        };
        Ok(self.log.append(append).await?)
    }

    async fn begin(&mut self, message: &Message) -> Result<(), Error> {
        let Some(shipper) = self.attached else {
            return Err(self.bad(kind::BEGIN, "the shipper has not attached"));
        };
        let beginning = Beginning::decode(&message.body, self.log.cluster());
        let beginning = beginning.map_err(|error| self.bad(kind::BEGIN, error))?;
        match self.log.begin(shipper, beginning).await {
            Ok(()) => {
                let sent = self.to.send(kind::BEGUN, &[]).await;
                sent.map_err(|source| self.wire(source))
            }
            Err(crate::log::Error::Refused(refusal)) => self.refuse(refusal).await,
            Err(error) => Err(error.into()),
        }
    }

    async fn fetch(&mut self, fetch: Fetch) -> Result<(), Error> {
        match self.send_frames(fetch).await {
            // This includes segments that were deleted during the read.
            Err(error) if let Some(&wal::Error::Gone { first }) = error.cause() => {
                self.refuse(Refusal::Removed { first }).await
            }
            given => given,
        }
    }

    async fn send_frames(&mut self, fetch: Fetch) -> Result<(), Error> {
        let reader = self.log.reader().clone();
        let beginning = reader.beginning().filter(|_| fetch.begin);
        let beginning = beginning.filter(|beginning| fetch.from <= beginning.last().lsn);
        let mut from = fetch.from;
        if let Some(beginning) = beginning {
            let sent = self.to.send(kind::BEGIN, &[&beginning.encode()]).await;
            sent.map_err(|source| self.wire(source))?;
            from = beginning.last().lsn.next();
        }
        let mut cursor = reader.cursor(from)?;
        while let Some(frame) = cursor.next_frame(fetch.to)? {
            let sent = self.to.send(kind::FRAME, &[frame.bytes()]).await;
            sent.map_err(|source| self.wire(source))?;
            if frame.last().lsn >= fetch.to {
                break;
            }
        }
        self.to.send(kind::FETCHED, &[]).await.map_err(|source| self.wire(source))
    }

    /// Sends progress to the shipper it was made for, and to no other (I5): `progress` is one
    /// consistent view, so a promise to a newer epoch silences this connection at once.
    async fn report(
        &mut self,
        progress: &Progress,
        applied: AppliedPoint,
        repeat: bool,
    ) -> Result<(), Error> {
        let Some(shipper) = self.attached.filter(|_| progress.promised == self.attached) else {
            return Ok(());
        };
        let report = Report {
            shipper,
            flushed: progress.reportable.map(|point| point.lsn),
            applied: applied.map(|(lsn, _)| lsn),
            applied_timestamp: applied.map(|(_, timestamp)| timestamp),
        };
        if !repeat && self.reported == Some(report) {
            return Ok(());
        }
        self.reported = Some(report);
        let sent = self.to.send(kind::REPORT, &[&report.encode()]).await;
        sent.map_err(|source| self.wire(source))
    }

    /// Whether the flushed position differs from the last report. A new commit point alone needs no report.
    fn has_flushed(&self, progress: &Progress) -> bool {
        let flushed = progress.reportable.map(|point| point.lsn);
        self.reported.is_none_or(|reported| reported.flushed != flushed)
    }

    async fn refuse(&mut self, refusal: Refusal) -> Result<(), Error> {
        self.to.send_json(kind::REFUSED, &refusal).await.map_err(|source| self.wire(source))
    }
}
