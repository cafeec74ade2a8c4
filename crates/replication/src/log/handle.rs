//! The handle through which other threads send requests to the log and watch its progress.

use std::time::Duration;

use plimsoll_node::cluster::Shipper;
use tokio::sync::{mpsc, oneshot, watch};
use wal::{
    Beginning, ClusterId, Damage, Frame, Incarnation, LogPoint, LogReader, Lsn, Recompressor,
    Removal, Remover, RepairedSegment, SourceContext, Timestamp,
};

use super::{Error, Refusal};

/// The state of this member's log. Every field is durable except `written`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Progress {
    pub promised: Option<Shipper>,
    /// The log's end, perhaps not yet fsynced.
    pub written: Option<LogPoint>,
    /// The log's end on disk.
    pub flushed: Option<LogPoint>,
    /// The duration of the last fsync.
    pub fsync: Duration,
    /// The position to report to `promised`: flushed, and matched with that shipper (I15).
    pub reportable: Option<LogPoint>,
    /// The last record that may be applied and served (I4).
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
    /// The running hash after the last frame.
    pub chain: u32,
    /// The last record's timestamp.
    pub last_timestamp: Option<Timestamp>,
    /// Which server's binlog the log follows, and up to where (I17).
    pub context: Option<SourceContext>,
}

/// Frames of a shipper, and the record that they follow.
#[derive(Debug)]
pub struct Append {
    pub shipper: Shipper,
    /// The record before the first frame; `None` at the log's start.
    pub before: Option<LogPoint>,
    /// Whole, consecutive frames. Empty if the append only matches the logs or carries the commit point.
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

/// A handle to the log's thread. Cheap to clone.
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
    /// Queues an append. Waits only for room in the queue.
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

    /// Flushes the log, and returns its end and history.
    pub async fn current_state(&self) -> Result<LogState, Error> {
        self.ask(Request::LogState).await
    }

    /// Truncates the log after `keep`, for the recovery in `shipper`'s epoch. Durable on return (I13).
    ///
    /// # Errors
    /// [`Error::Refused`] if the member has promised to another shipper.
    pub async fn cut(&self, shipper: Shipper, keep: Option<LogPoint>) -> Result<(), Error> {
        self.ask(|reply| Request::Cut(shipper, keep, reply)).await?.map_err(Error::Refused)
    }

    /// Describes the repair of the segment with this file name. `None` if the log has no such segment.
    pub async fn damage(&self, segment: String) -> Result<Option<Damage>, Error> {
        self.ask(|reply| Request::Damage(segment, reply)).await
    }

    /// Installs a repaired segment, durably. Returns `false` if the segment was truncated meanwhile.
    pub async fn repair(&self, repaired: RepairedSegment) -> Result<bool, Error> {
        self.ask(|reply| Request::Fix(Box::new(repaired), reply)).await
    }

    /// Makes an empty log begin after `beginning`, as `shipper`'s does. Durable on return.
    ///
    /// # Errors
    /// [`Error::Refused`] if the member has promised to another shipper, or the log is not empty.
    pub async fn begin(&self, shipper: Shipper, beginning: Beginning) -> Result<(), Error> {
        let beginning = Box::new(beginning);
        let asked = self.ask(|reply| Request::Begin(shipper, beginning, reply));
        asked.await?.map_err(Error::Refused)
    }

    /// Removes the segments that lie before both `keep` and the visible position (I4). [`Removal::finish`] deletes
    /// their files. The caller must know that no reader needs them. Reads and fsyncs on the calling thread, so call it
    /// where blocking is allowed.
    ///
    /// # Errors
    /// Those of [`Remover::remove_before`]: nothing was removed.
    pub fn remove_before(&self, keep: Lsn) -> Result<Removal, wal::Error> {
        // The visible position only grows, so a stale value is safe. `progress` is updated before `visible`, so a
        // caller that saw a position on either channel can remove up to it.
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

    /// Watches the state of the log.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    /// Watches the last record that may be applied and served (I4).
    pub fn visible(&self) -> watch::Receiver<Option<Lsn>> {
        self.visible.clone()
    }

    /// Watches the last written record. It is published before the flush, and may still be replaced.
    pub fn written(&self) -> watch::Receiver<Option<Lsn>> {
        self.written.clone()
    }

    /// Changes after [`Progress::promised`] has, and not with each flush.
    pub fn promised(&self) -> watch::Receiver<Option<Shipper>> {
        self.promised.clone()
    }

    /// The runtime of the log's thread, for tasks that deliver frames and report fsyncs without waking another thread.
    /// These tasks are blocked during an fsync, as their requests would be.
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

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Identifies this log directory (I16).
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }
}
