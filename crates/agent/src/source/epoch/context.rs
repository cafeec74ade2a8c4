//! The state of a running epoch, and its messages to the task that acknowledges.

use std::sync::Arc;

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
use crate::error::{Error, Failure};
use crate::source::SourceParts;
use crate::source::acknowledge::FromStamper;
use crate::source::interface::{Connection, Source};
use crate::source::progress::{Progress, Reached};

/// A task of the epoch, if it runs.
pub(super) type Running<T> = Option<JoinHandle<Result<T, Failure>>>;

/// Its result. Waits for ever while there is no task. Cancel-safe.
pub(super) async fn finished<T>(running: &mut Running<T>) -> Result<T, Failure> {
    let Some(task) = running else { return std::future::pending().await };
    let result = task.await;
    *running = None;
    result.map_err(|_| Error::RoleTask)?
}

pub(super) struct EpochContext<'a, S: Source> {
    pub source: &'a mut S,
    pub parts: &'a SourceParts,
    pub timestamps: Reservation,
    pub grant: &'a Grant,
    pub term: CancellationToken,
    /// Here while it does not stamp a large transaction elsewhere.
    pub stamper: Option<Stamper>,
    pub window: Arc<Window>,
    pub own_log: OwnLog,
    pub senders: &'a mut Senders,
    pub to_counter: mpsc::Sender<FromStamper>,
    pub before: Option<wal::LogPoint>,
    /// The last record before the pieces of a transaction whose end has not come; `None` between
    /// transactions.
    pub whole: Option<Lsn>,
    pub intake: Intake<S::Stream>,
    pub opening: Running<Connection<S::Stream>>,
    /// While a server that becomes the source still applies.
    pub draining: Running<BinlogPosition>,
    /// The server is being closed for another.
    pub closing: bool,
    /// The rules that commit needs, as last told to the counter.
    pub configs: Vec<QuorumConfig>,
    /// To the opener: where the tail stands, and the record shipped last.
    pub reached: watch::Sender<Reached>,
    /// What is told to the coordinator once something is committed.
    pub duties: JoinSet<Result<(), Failure>>,
}

impl<S: Source> EpochContext<'_, S> {
    pub(super) fn progress(&self) -> Progress {
        Progress {
            reached: self.reached.clone(),
            watched: self.parts.catch_up.position_wanted.clone(),
            counter: self.to_counter.clone(),
        }
    }

    pub(super) async fn tell(&self, told: FromStamper) -> Result<(), Error> {
        // The counter ends only with an error of its own, which `run` reports.
        self.to_counter.send(told).await.map_err(|_| Error::RoleTask)
    }

    pub(super) async fn when_committed(&self, lsn: Lsn) -> Result<oneshot::Receiver<()>, Error> {
        let (done, committed) = oneshot::channel();
        self.tell(FromStamper::WhenCommitted(lsn, done)).await?;
        Ok(committed)
    }
}
