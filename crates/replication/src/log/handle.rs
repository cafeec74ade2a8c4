//! The way to the log's thread, and what is seen of it from outside.

use std::time::Duration;

use plimsoll_node::cluster::Shipper;
use tokio::sync::{mpsc, oneshot, watch};
use wal::{
    Beginning, ClusterId, Damage, Frame, Incarnation, LogPoint, LogReader, Lsn, Recompressor,
    Removal, Remover, RepairedSegment, SourceContext, Timestamp,
};

use super::{Error, Refusal};

/// Where this member's log stands. Every field is durable except `written`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Progress {
    /// To whom this member has promised.
    pub promised: Option<Shipper>,
    /// The log's end, perhaps not yet fsynced.
    pub written: Option<LogPoint>,
    /// The log's end on disk.
    pub flushed: Option<LogPoint>,
    /// How long that took: the last fsync.
    pub fsync: Duration,
    /// What may be reported to `promised` as flushed: flushed and matched with it (I15).
    pub reportable: Option<LogPoint>,
    /// What may be applied and handed out (I4).
    pub visible: Option<Lsn>,
    /// The disk is full: nothing more is written, and so nothing acknowledged.
    pub no_room: bool,
}

/// The log's end and history, as answered to a shipper.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogState {
    /// The last record, flushed.
    pub tail: Option<LogPoint>,
    /// For each epoch in the log its last record, ascending.
    pub epochs: Vec<LogPoint>,
    /// The running hash behind the last frame.
    pub chain: u32,
    /// The last record's timestamp.
    pub last_timestamp: Option<Timestamp>,
    /// Which server's binlog the log follows, and up to where (I17).
    pub context: Option<SourceContext>,
}

/// Frames of a shipper, and the record that they follow.
#[derive(Debug)]
pub struct Append {
    /// Who ships.
    pub shipper: Shipper,
    /// The record before the first frame; `None` at the log's start.
    pub before: Option<LogPoint>,
    /// Whole frames, consecutive; none at all to match, or to tell the commit point.
    pub frames: Vec<Frame>,
    /// The shipper's commit point.
    pub commit: Option<Lsn>,
    /// Where a refusal goes; an append that is written is seen in [`Progress`].
    pub refusals: mpsc::Sender<Refusal>,
}

pub(super) enum Request {
    Append(Append),
    Promise(Shipper, oneshot::Sender<Result<LogState, Refusal>>),
    LogState(oneshot::Sender<LogState>),
    Cut(Shipper, Option<LogPoint>, oneshot::Sender<Result<(), Refusal>>),
    Begin(Shipper, Box<Beginning>, oneshot::Sender<Result<(), Refusal>>),
    Damage(String, oneshot::Sender<Option<Damage>>),
    Fix(Box<RepairedSegment>, oneshot::Sender<bool>),
}

/// The way to the log's thread; cheap to clone.
#[derive(Clone)]
pub struct LogHandle {
    pub(super) requests: mpsc::Sender<Request>,
    pub(super) progress: watch::Receiver<Progress>,
    pub(super) visible: watch::Receiver<Option<Lsn>>,
    pub(super) written: watch::Receiver<Option<Lsn>>,
    pub(super) promised: watch::Receiver<Option<Shipper>>,
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) reader: LogReader,
    pub(super) recompressor: Recompressor,
    pub(super) remover: Remover,
    pub(super) incarnation: Incarnation,
    pub(super) cluster: ClusterId,
}

impl std::fmt::Debug for LogHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogHandle").field("incarnation", &self.incarnation).finish_non_exhaustive()
    }
}

impl LogHandle {
    /// Hands an append over; waits only for a place in the queue.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn append(&self, append: Append) -> Result<(), Error> {
        self.requests.send(Request::Append(append)).await.map_err(|_| Error::Stopped)
    }

    /// Promises to `shipper`; durable on return, with everything written before it flushed.
    ///
    /// # Errors
    /// [`Error::Refused`] by an earlier promise.
    pub async fn promise(&self, shipper: Shipper) -> Result<LogState, Error> {
        self.ask(|reply| Request::Promise(shipper, reply)).await?.map_err(Error::Refused)
    }

    /// The log's end and history, everything written flushed first.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn standing(&self) -> Result<LogState, Error> {
        self.ask(Request::LogState).await
    }

    /// Cuts the log behind `keep` for the adoption of `shipper`; durable on return (I13).
    ///
    /// # Errors
    /// [`Error::Refused`] by a promise to somebody else.
    pub async fn cut(&self, shipper: Shipper, keep: Option<LogPoint>) -> Result<(), Error> {
        self.ask(|reply| Request::Cut(shipper, keep, reply)).await?.map_err(Error::Refused)
    }

    /// What is wanted to repair the segment of this file name; `None` where there is none (any more).
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn damage(&self, segment: String) -> Result<Option<Damage>, Error> {
        self.ask(|reply| Request::Damage(segment, reply)).await
    }

    /// Puts a repaired segment in place, durably; `false` where it was cut off meanwhile.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn mend(&self, mended: RepairedSegment) -> Result<bool, Error> {
        self.ask(|reply| Request::Fix(Box::new(mended), reply)).await
    }

    /// Lets an empty log begin behind `beginning`, where `shipper`'s does; durable on return.
    ///
    /// # Errors
    /// [`Error::Refused`] by a promise to somebody else, or since this log is not empty.
    pub async fn begin(&self, shipper: Shipper, beginning: Beginning) -> Result<(), Error> {
        let beginning = Box::new(beginning);
        let asked = self.ask(|reply| Request::Begin(shipper, beginning, reply));
        asked.await?.map_err(Error::Refused)
    }

    /// Takes the segments out of the log that lie before `keep` and before what is visible (I4); their
    /// files go with [`Removal::finish`]. The caller knows that nobody needs them. Reads and fsyncs,
    /// beside the log's thread: for a thread that may wait.
    ///
    /// # Errors
    /// Those of [`Remover::remove_before`]: nothing was removed.
    pub fn remove_before(&self, keep: Lsn) -> Result<Removal, wal::Error> {
        // It only grows: what was visible a moment ago is visible. `progress` is told first: who has
        // seen either say so can remove it.
        let visible = self.progress.borrow().visible;
        let keep = visible.map_or(Lsn::FIRST, |visible| visible.min(keep));
        self.remover.remove_before(keep)
    }

    async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> Result<T, Error> {
        let (reply, answer) = oneshot::channel();
        self.requests.send(request(reply)).await.map_err(|_| Error::Stopped)?;
        answer.await.map_err(|_| Error::Stopped)
    }

    /// Where the log stands, now and from now on.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    /// What may be applied and handed out (I4), now and from now on.
    pub fn visible(&self) -> watch::Receiver<Option<Lsn>> {
        self.visible.clone()
    }

    /// The last record that is written, now and from now on: told before it is flushed. It may still be
    /// replaced.
    pub fn written(&self) -> watch::Receiver<Option<Lsn>> {
        self.written.clone()
    }

    /// Changes after [`Progress::promised`] has, and not with each flush.
    pub fn promised(&self) -> watch::Receiver<Option<Shipper>> {
        self.promised.clone()
    }

    /// The log's own thread, for tasks that bring it frames and tell of its fsyncs: between them and
    /// the log no other thread is woken. They wait while it fsyncs, as their requests would.
    pub fn runtime(&self) -> &tokio::runtime::Handle {
        &self.runtime
    }

    /// Reads the log from any LSN.
    pub fn reader(&self) -> &LogReader {
        &self.reader
    }

    /// Makes old segments smaller, away from the log's thread.
    pub fn recompressor(&self) -> &Recompressor {
        &self.recompressor
    }

    /// Whose log this is.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The life of this log folder (I16).
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }
}
