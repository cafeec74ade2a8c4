//! Appends to the shipper's own log.
//!
//! This log is one member of the quorum, and the cluster can continue without it like any other. While it is current,
//! the epoch appends each frame directly, so that no other thread is woken. If its disk is full or hangs, the log is
//! put aside: the window then keeps a frame until the quorum has flushed it, not until it is written here (I14). When
//! the disk accepts writes again, frames that the window has dropped come from another member's log (or the archive,
//! if that log begins later), and the rest from the window.
//!
//! Only records of this epoch can be missing here, because recovery wrote all earlier ones (I7). An epoch has one
//! shipper (I1), so a record of this epoch is the same in every log, and this log may count it as matched (I15)
//! whichever member supplied it.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{ErrorClass, MemberAddress, causes};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;
use wal::{Frame, LogPoint, Lsn};

use super::commit_delay::CommitDelay;
use super::fetch::{self, Missing};
use super::sender::SenderContext;
use crate::log::{self, Append, Progress, Refusal};

/// A log that writes nothing for this long, while COMMITs wait for it, is put aside. Some fsyncs take nearly as long.
const HANGS: Duration = Duration::from_secs(2);

/// Pauses between attempts to write again.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// While frames follow each other this closely, the commit point waits for the next one.
const COMMIT_DELAY: Duration = Duration::from_millis(1);

/// The log of the member that ships.
pub struct OwnLog {
    context: SenderContext,
    others: Arc<[MemberAddress]>,
    progress: watch::Receiver<Progress>,
    commit: watch::Receiver<Option<Lsn>>,
    refusals: mpsc::Sender<Refusal>,
    refused: mpsc::Receiver<Refusal>,
    /// The catch-up task, while the log is put aside. It ends when the log accepts frames again.
    aside: Option<AbortOnDropHandle<Result<(), Error>>>,
    /// The written position while the window is full, and the time since which it has not moved.
    stuck: Option<(Option<LogPoint>, Instant)>,
    commit_point: CommitPoint,
}

/// Gives the log a commit point that no frame carries, so that its readers do not wait for the next one.
struct CommitPoint {
    current: watch::Receiver<Option<Lsn>>,
    sent: Option<Lsn>,
    delay: CommitDelay,
}

impl CommitPoint {
    /// Returns only when the log has stopped. Cancel-safe.
    async fn send(
        &mut self,
        context: &SenderContext,
        refusals: &mpsc::Sender<Refusal>,
    ) -> log::Error {
        loop {
            if self.current.wait_for(|commit| *commit > self.sent).await.is_err() {
                // The end of the epoch is reported by the task that counts the quorum.
                return std::future::pending().await;
            }
            if let Some(until) = self.delay.until(COMMIT_DELAY, Instant::now()) {
                sleep_until(until).await;
            }
            let append = append(context, None, Vec::new(), refusals);
            let commit = append.commit;
            if let Err(error) = context.log.append(append).await {
                return error;
            }
            self.carried(commit, false);
        }
    }

    fn carried(&mut self, commit: Option<Lsn>, with_frames: bool) {
        self.sent = commit;
        self.delay.sent(with_frames, Instant::now());
    }
}

/// A change in the state of an [`OwnLog`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnLogChange {
    /// No change, but the window may have room.
    Same,
    /// The log was put aside for this reason.
    Aside(String),
    /// The log accepts frames again: call [`OwnLog::rejoin`].
    Takes,
}

impl OwnLog {
    /// Starts level with the adopted log. Records that are missed later are fetched from `others`.
    pub fn new(context: SenderContext, others: &[MemberAddress]) -> OwnLog {
        let (refusals, refused) = mpsc::channel(1);
        let others = others.into();
        let (progress, commit) = (context.log.progress(), context.commit.clone());
        let commit_point =
            CommitPoint { current: commit.clone(), sent: None, delay: CommitDelay::default() };
        OwnLog {
            context,
            others,
            progress,
            commit,
            refusals,
            refused,
            aside: None,
            stuck: None,
            commit_point,
        }
    }

    /// Replaces the members from which missing records are fetched.
    pub fn ask(&mut self, others: &[MemberAddress]) {
        self.others = others.into();
    }

    /// Appends the frame that follows `before`. The window must already have the frame.
    pub async fn take(
        &mut self,
        before: Option<LogPoint>,
        frame: Frame,
    ) -> Result<OwnLogChange, Error> {
        if self.aside.is_some() {
            return Ok(OwnLogChange::Same);
        }
        let append = append(&self.context, before, vec![frame], &self.refusals);
        self.commit_point.carried(append.commit, true);
        match timeout(HANGS, self.context.log.append(append)).await {
            Ok(taken) => taken.map(|()| OwnLogChange::Same).map_err(Error::from),
            Err(_) => Ok(self.put_aside(hangs())),
        }
    }

    /// Makes room in the window. On `false`, large frames must wait for [`OwnLog::turn`].
    pub fn has_room(&mut self) -> bool {
        let written = self.progress.borrow_and_update().written;
        let committed = self.commit.borrow_and_update().filter(|_| self.aside.is_some());
        let has_room = self.context.window.shrink(committed.max(written.map(|point| point.lsn)));
        match self.stuck {
            _ if has_room => self.stuck = None,
            Some((then, _)) if then == written => {}
            _ => self.stuck = Some((written, Instant::now())),
        }
        has_room
    }

    /// Waits for a change of state, or for possible room in the window. Cancel-safe.
    ///
    /// # Errors
    /// The log has stopped, or this epoch is over.
    pub async fn turn(&mut self) -> Result<OwnLogChange, Error> {
        let full = self.stuck.is_some();
        if let Some(aside) = &mut self.aside {
            return tokio::select! {
                ended = aside => ended.map_err(|_| log::Error::Stopped)?.map(|()| OwnLogChange::Takes),
                Ok(()) = self.commit.changed(), if full => Ok(OwnLogChange::Same),
            };
        }
        let hangs_at = self.stuck.map_or_else(Instant::now, |(_, since)| since + HANGS);
        tokio::select! {
            Some(refusal) = self.refused.recv() => match refusal {
                Refusal::NoRoom => Ok(self.put_aside(refusal.to_string())),
                refusal => Err(log::Error::Refused(refusal).into()),
            },
            changed = self.progress.changed(), if full => {
                changed.map(|()| OwnLogChange::Same).map_err(|_| log::Error::Stopped.into())
            }
            error = self.commit_point.send(&self.context, &self.refusals) => Err(error.into()),
            () = sleep_until(hangs_at), if full => Ok(self.put_aside(hangs())),
        }
    }

    fn put_aside(&mut self, why: String) -> OwnLogChange {
        self.stuck = None;
        let catching_up = tokio::spawn(catch_up(self.context.clone(), self.others.clone()));
        self.aside = Some(AbortOnDropHandle::new(catching_up));
        OwnLogChange::Aside(why)
    }

    /// Appends all frames of the window that the log lacks, which makes the log current. Returns `false` if the window
    /// has dropped some of them meanwhile or the append times out; the log then catches up again.
    pub async fn rejoin(&mut self) -> Result<bool, Error> {
        let tail = self.progress.borrow().written;
        let Some(frames) = self.context.window.after(tail.map(|tail| tail.lsn)) else {
            self.put_aside(String::new());
            return Ok(false);
        };
        // Discard earlier refusals, because those frames are appended again now.
        (self.refusals, self.refused) = mpsc::channel(1);
        let append = append(&self.context, tail, frames, &self.refusals);
        match timeout(HANGS, self.context.log.append(append)).await {
            Ok(taken) => taken?,
            Err(_) => {
                self.put_aside(String::new());
                return Ok(false);
            }
        }
        self.aside = None;
        Ok(true)
    }
}

fn hangs() -> String {
    format!("its disk has completed no write for {} s", HANGS.as_secs())
}

fn append(
    context: &SenderContext,
    before: Option<LogPoint>,
    frames: Vec<Frame>,
    refusals: &mpsc::Sender<Refusal>,
) -> Append {
    let (shipper, commit) = (context.grant.shipper, *context.commit.borrow());
    Append { shipper, before, frames, commit, refusals: refusals.clone() }
}

/// Returns when the log accepts frames again and the window has all that the log lacks.
async fn catch_up(context: SenderContext, others: Arc<[MemberAddress]>) -> Result<(), Error> {
    let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        pause.wait().await;
        match append_missing(&context, &others).await {
            Ok(true) => return Ok(()),
            Ok(false) => pause.reset(),
            Err(error) if error.class() == ErrorClass::Fenced => return Err(error),
            Err(error) if let Some(log::Error::Stopped) = error.cause() => return Err(error),
            Err(error) => {
                tracing::debug!(
                    error = causes(&error),
                    "this member's own log is still out of the quorum"
                );
            }
        }
    }
}

/// Appends some missing frames. Returns `true` if the log accepted them and the window has the rest.
async fn append_missing(context: &SenderContext, others: &[MemberAddress]) -> Result<bool, Error> {
    let tail = context.log.current_state().await?.tail;
    if let Some(frames) = context.window.after(tail.map(|tail| tail.lsn)) {
        let (refusals, mut refused) = mpsc::channel(1);
        let first = frames.into_iter().take(1).collect();
        context.log.append(append(context, tail, first, &refusals)).await?;
        // The log answers this only after it has handled the append.
        context.log.current_state().await?;
        return match refused.try_recv() {
            Ok(refusal) => Err(log::Error::Refused(refusal).into()),
            Err(_) => Ok(true),
        };
    }
    let Some(to) = *context.commit.borrow() else { return Ok(false) };
    let shipper = context.grant.shipper;
    let missing = Missing { after: tail, to, of: Some(shipper.epoch) };
    let mut failed = Ok(false);
    for member in others {
        let (log, archive) = (&context.log, context.archive.as_ref());
        match fetch::receive(log, shipper, missing, member, archive, &context.identity).await {
            Ok(()) if context.log.progress().borrow().written > tail => return Ok(false),
            Ok(()) => {}
            Err(error) => failed = Err(error),
        }
    }
    failed
}
