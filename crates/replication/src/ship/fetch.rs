//! Makes this member's log equal to the one chosen for a new epoch (I7, I13).

use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::{MemberAddress, MemberName, Shipper};
use plimsoll_node::explain::Code;
use plimsoll_node::wire::{Identity, Message, Receiver};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use wal::{Beginning, Epoch, Frame, LogPoint, Lsn};

use super::error;
use super::message::{Fetch, LIMIT, MemberLog, kind};
use super::request;
use crate::archive::{self, Archive};
use crate::log::{Append, LogHandle, Refusal, history};

/// A member that has not sent a byte for so long counts as lost.
const SILENCE: Duration = Duration::from_secs(30);

/// Truncates the records that `chosen` lacks, and fetches those that this log lacks. On return this log is flushed,
/// and ends where the chosen one does.
pub async fn adopt(
    log: &LogHandle,
    shipper: Shipper,
    chosen: &MemberLog,
    from: Option<&MemberAddress>,
    archive: Option<&Archive>,
    identity: &Identity,
) -> Result<(), Error> {
    let own = log.current_state().await?;
    let common = history::last_common(&own.epochs, &chosen.epochs);
    log.cut(shipper, common).await?;
    let Some(tail) = chosen.tail.filter(|&tail| Some(tail) != common) else {
        return Ok(());
    };
    let Some(member) = from else {
        return Err(error::incomplete(&chosen.voter.member, tail, own.tail));
    };
    let missing = Missing { after: common, to: tail.lsn, of: None };
    receive(log, shipper, missing, member, archive, identity).await?;
    let got = log.current_state().await?.tail;
    if got == Some(tail) {
        return Ok(());
    }
    Err(error::incomplete(&member.member, tail, got))
}

/// Records that this log lacks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Missing {
    /// This log's end.
    pub after: Option<LogPoint>,
    /// The last record to fetch.
    pub to: Lsn,
    /// The epoch that all records must have; `None` for any.
    pub of: Option<Epoch>,
}

impl Missing {
    fn allows(&self, frame: &Frame) -> bool {
        self.of.is_none_or(|expected| expected == frame.header().epoch)
    }
}

/// Appends the `missing` records from `member` to this log, and flushes it. Records that the member has deleted are
/// read from `archive` first. An empty log begins where the member's does.
pub(super) async fn receive(
    log: &LogHandle,
    shipper: Shipper,
    mut missing: Missing,
    member: &MemberAddress,
    archive: Option<&Archive>,
    identity: &Identity,
) -> Result<(), Error> {
    let received = from_member(log, shipper, missing, member, identity).await;
    let trimmed = received.as_ref().err().and_then(Error::cause::<error::Trimmed>);
    let Some((trimmed, archive)) = trimmed.zip(archive) else { return received };
    let start = (&trimmed.member, trimmed.first);
    missing.after = from_archive(log, shipper, missing, archive, start).await?;
    from_member(log, shipper, missing, member, identity).await
}

async fn from_member(
    log: &LogHandle,
    shipper: Shipper,
    missing: Missing,
    member: &MemberAddress,
    identity: &Identity,
) -> Result<(), Error> {
    let name = &member.member;
    let wire = |source| error::connection(name, source);
    let bad = |kind, reason| error::invalid_message(name, kind, reason);
    let (mut to, from) = request::connect(member, identity).await?.split();
    let mut fetching = Fetching::new(from.with_limit(LIMIT), name.clone());
    let mut appending = Appending::new(log, shipper, missing.after);
    let from = Lsn::after(missing.after.map(|point| point.lsn));
    let wanted = Fetch { from, to: missing.to, begin: missing.after.is_none() };
    to.send_json(kind::FETCH, &wanted).await.map_err(wire)?;
    loop {
        let message = fetching.next().await?;
        match message.kind {
            kind::BEGIN if appending.before.is_none() => {
                let beginning = Beginning::decode(&message.body, log.cluster())?;
                appending.before = Some(beginning.last());
                log.begin(shipper, beginning).await?;
            }
            kind::FRAME => {
                let frame = Frame::decode(message.body)?;
                if !missing.allows(&frame) {
                    let epoch = frame.header().epoch;
                    return Err(bad(
                        kind::FRAME,
                        format!("the frame has the unexpected epoch {epoch}"),
                    ));
                }
                appending.take(frame).await?;
            }
            kind::FETCHED => return appending.end().await.map(drop),
            other => return Err(bad(other, "expected frames".to_owned())),
        }
    }
}

/// Appends the `missing` records before `first`, where `member`'s log begins, and returns this log's end. Only
/// committed records are archived, so the member had the same ones, and its next frame must follow them.
async fn from_archive(
    log: &LogHandle,
    shipper: Shipper,
    missing: Missing,
    archive: &Archive,
    (member, first): (&MemberName, Lsn),
) -> Result<Option<LogPoint>, Error> {
    let trimmed = || Error::from(error::Trimmed { member: member.clone(), first });
    let from = Lsn::after(missing.after.map(|point| point.lsn));
    let through = first.previous().ok_or_else(trimmed)?.min(missing.to);
    let mut appending = Appending::new(log, shipper, missing.after);
    let mut frames = archive.frames(from, through);
    while let Some(frame) = frames.recv().await {
        match frame {
            Ok(frame) if missing.allows(&frame) => appending.take(frame).await?,
            Err(cause) if !cause.is::<archive::Gap>() => {
                return Err(error::trimmed_and_not_archived(member, first, cause));
            }
            _ => return Err(trimmed()),
        }
    }
    appending.end().await
}

/// Appends fetched frames to this log.
struct Appending<'a> {
    log: &'a LogHandle,
    shipper: Shipper,
    /// The record that the next frame follows.
    before: Option<LogPoint>,
    refusals: mpsc::Sender<Refusal>,
    refused: mpsc::Receiver<Refusal>,
}

impl Appending<'_> {
    fn new(log: &LogHandle, shipper: Shipper, before: Option<LogPoint>) -> Appending<'_> {
        let (refusals, refused) = mpsc::channel(1);
        Appending { log, shipper, before, refusals, refused }
    }

    async fn take(&mut self, frame: Frame) -> Result<(), Error> {
        let (shipper, before, end) = (self.shipper, self.before, frame.last());
        let (frames, refusals) = (vec![frame], self.refusals.clone());
        self.log.append(Append { shipper, before, frames, commit: None, refusals }).await?;
        self.before = Some(end);
        self.refused()
    }

    fn refused(&mut self) -> Result<(), Error> {
        match self.refused.try_recv() {
            Ok(refusal) => Err(crate::log::Error::Refused(refusal).into()),
            Err(_) => Ok(()),
        }
    }

    /// Returns this log's end after all appends.
    async fn end(mut self) -> Result<Option<LogPoint>, Error> {
        // The log takes requests in order: an answer to this one comes after every append was tried.
        let tail = self.log.current_state().await?.tail;
        self.refused().map(|()| tail)
    }
}

/// Receives a member's messages, and tracks the time spent waiting for them.
pub(super) struct Fetching {
    from: Receiver,
    member: MemberName,
    /// The total size of all messages so far.
    bytes: usize,
    /// Excludes the time spent writing to the local log.
    waited: Duration,
    silence: Duration,
}

impl Fetching {
    pub fn new(from: Receiver, member: MemberName) -> Fetching {
        Fetching { from, member, bytes: 0, waited: Duration::ZERO, silence: SILENCE }
    }

    /// Returns the next message. The member counts as lost if it sends nothing for [`SILENCE`], or if beyond that
    /// allowance it averages under 1 MB/s, the minimum rate between members. Otherwise a trickle of bytes could block
    /// a new epoch forever. Received frames are kept, and the next attempt resumes after them.
    pub async fn next(&mut self) -> Result<Message, Error> {
        loop {
            let arriving = self.from.received();
            let bytes = self.bytes + arriving;
            let allowed = self.silence + Duration::from_micros(bytes as u64);
            let Some(left) = allowed.checked_sub(self.waited) else {
                let (member, seconds) = (self.member.clone(), self.waited.as_secs());
                return Err(Error::reconnect(
                    Code::MEMBER_SILENT,
                    format!("member {member} sent only {bytes} bytes of its log in {seconds} s"),
                ));
            };
            let began = Instant::now();
            let next = timeout(left.min(self.silence), self.from.next()).await;
            self.waited += began.elapsed();
            let member = || self.member.clone();
            match next {
                Ok(Ok(Some(message))) if message.kind == kind::REFUSED => {
                    return Err(self.refused(&message));
                }
                Ok(Ok(Some(message))) => {
                    self.bytes += message.body.len();
                    return Ok(message);
                }
                Ok(Ok(None)) => return Err(error::closed(&member())),
                Ok(Err(source)) => return Err(error::connection(&member(), source)),
                // Some bytes arrived, or the rate deadline expired before the silence timeout.
                Err(_) if self.from.received() > arriving || left < self.silence => {}
                Err(_) => {
                    let seconds = began.elapsed().as_secs();
                    return Err(error::silent(&member(), seconds));
                }
            }
        }
    }

    fn refused(&self, message: &Message) -> Error {
        let refusal = request::refusal(&self.member, message);
        match refusal.cause() {
            Some(&crate::log::Error::Refused(Refusal::Removed { first })) => {
                error::Trimmed { member: self.member.clone(), first }.into()
            }
            _ => refusal,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    const SHORT: Duration = Duration::from_millis(200);

    /// A message of 2 MiB, `chunk` bytes of it each tenth of a second, and then nothing.
    fn fed(chunk: usize) -> Fetching {
        let (mut to, from) = duplex(2 << 20);
        tokio::spawn(async move {
            let rest = vec![kind::FRAME; 2 << 20];
            to.write_all(&(2_u32 << 20).to_le_bytes()).await.unwrap();
            for sent in rest.chunks(chunk) {
                tokio::time::sleep(SHORT / 2).await;
                if to.write_all(sent).await.is_err() {
                    return;
                }
            }
            to.write_all(&[1]).await.unwrap();
            std::future::pending::<()>().await;
        });
        let from = Receiver::new(Box::new(from), "s2".to_owned()).with_limit(LIMIT);
        Fetching { silence: SHORT, ..Fetching::new(from, MemberName::new("s2").unwrap()) }
    }

    #[tokio::test]
    async fn a_large_message_on_a_slow_link_arrives() {
        let mut fetching = fed(256 << 10);
        assert_eq!(fetching.next().await.unwrap().body.len(), (2 << 20) - 1);
        assert!(fetching.waited > 3 * SHORT, "{:?}", fetching.waited);
    }

    #[tokio::test]
    async fn a_member_that_sends_a_byte_now_and_then_is_lost() {
        let mut fetching = fed(1);
        let lost = timeout(20 * SHORT, fetching.next()).await.expect("within its deadline");
        let text = lost.unwrap_err().to_string();
        let bytes = text.split_once("sent only ").and_then(|(_, rest)| rest.split(' ').next());
        assert!(bytes.unwrap().parse::<u64>().unwrap() < 100, "{text}");
    }

    #[tokio::test]
    async fn a_member_that_falls_silent_is_lost() {
        let mut fetching = fed(2 << 20);
        fetching.next().await.unwrap();
        let lost = timeout(20 * SHORT, fetching.next()).await.expect("within its deadline");
        assert!(lost.unwrap_err().to_string().contains("has not answered"));
    }
}
