//! The state of a running epoch, and its messages to the task that acknowledges.

use std::sync::Arc;

use plimsoll_node::Error;
use plimsoll_node::cluster::{Grant, QuorumConfig};
use plimsoll_replication::ship::{OwnLog, Window};
use plimsoll_replication::stamp::Stamper;
use plimsoll_replication::timestamp::Reservation;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use wal::{BinlogPosition, Lsn};

use super::read_ahead::Intake;
use super::senders::Senders;
use super::space::Space;
use crate::source::SourceParts;
use crate::source::acknowledge::ToAckTask;
use crate::source::interface::{Connection, Source};
use crate::source::progress::{Progress, Reached};

/// A task of the epoch, if it runs.
pub(super) type Running<T> = Option<JoinHandle<Result<T, Error>>>;

/// Its result. Waits for ever while there is no task. Cancel-safe.
pub(super) async fn finished<T>(running: &mut Running<T>) -> Result<T, Error> {
    let Some(task) = running else { return std::future::pending().await };
    let result = task.await;
    *running = None;
    result.map_err(|_| Error::task_failed())?
}

pub(super) struct EpochContext<'a, S: Source> {
    pub source: &'a mut S,
    pub parts: &'a SourceParts,
    pub timestamps: Reservation,
    pub grant: &'a Grant,
    /// Cancelled when the epoch ends.
    pub cancellation: CancellationToken,
    /// `None` while it compresses a large batch on another thread.
    pub stamper: Option<Stamper>,
    pub window: Arc<Window>,
    pub own_log: OwnLog,
    pub space: Option<Space>,
    pub senders: &'a mut Senders,
    pub to_ack_task: mpsc::Sender<ToAckTask>,
    /// The last record of the log.
    pub last_shipped: Option<wal::LogPoint>,
    /// The last record before the chunks of an unfinished transaction.
    pub before_chunks: Option<Lsn>,
    pub intake: Intake<S::Stream>,
    /// While the replication connection is being opened.
    pub opening: Running<Connection<S::Stream>>,
    /// While a promoted replica applies its backlog.
    pub draining: Running<BinlogPosition>,
    /// A switchover is making the server read-only.
    pub is_handing_over: bool,
    /// The configurations that a commit needs, as last sent to the ACK task.
    pub configs: Vec<QuorumConfig>,
    /// The stream's position and the last shipped record, for [`Progress`].
    pub reached: watch::Sender<Reached>,
    /// Further tasks of the epoch, such as making the server writable. An error in one ends the epoch.
    pub tasks: JoinSet<Result<(), Error>>,
}

impl<S: Source> EpochContext<'_, S> {
    pub(super) fn progress(&self) -> Progress {
        Progress {
            reached: self.reached.clone(),
            watched: self.parts.catch_up.position_wanted.clone(),
            ack_task: self.to_ack_task.clone(),
        }
    }

    /// Whether the disk lets capture read on.
    pub(super) fn has_space(&mut self) -> bool {
        self.space.as_mut().is_none_or(|space| space.has_room(self.parts, self.before_chunks))
    }

    pub(super) async fn send(&self, message: ToAckTask) -> Result<(), Error> {
        // The ACK task ends only with an error of its own, which `run` reports.
        self.to_ack_task.send(message).await.map_err(|_| Error::task_failed())
    }

    pub(super) async fn when_committed(&self, lsn: Lsn) -> Result<oneshot::Receiver<()>, Error> {
        let (done, committed) = oneshot::channel();
        self.send(ToAckTask::WhenCommitted(lsn, done)).await?;
        Ok(committed)
    }
}
