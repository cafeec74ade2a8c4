//! Lets a task wait until the log has the server's changes up to a position.

use std::sync::Arc;

use plimsoll_node::Error;
use tokio::sync::{Notify, mpsc, watch};
use wal::{BinlogPosition, Lsn};

use super::acknowledge::{ToAckTask, reaches};

/// How far the stream has been read, and the last record that was shipped.
pub(crate) type Reached = Option<(BinlogPosition, Lsn)>;

/// One epoch's progress. Each wait fails if the epoch ends first.
#[derive(Clone)]
pub(crate) struct Progress {
    pub(super) reached: watch::Sender<Reached>,
    /// Tells the shipper of a new receiver.
    pub(super) watched: Arc<Notify>,
    pub ack_task: mpsc::Sender<ToAckTask>,
}

impl Progress {
    /// The value is kept up to date only while it has a receiver, which costs the shipper a timer. So drop it soon.
    pub fn watch(&self) -> watch::Receiver<Reached> {
        let receiver = self.reached.subscribe();
        self.watched.notify_one();
        receiver
    }

    /// Waits until the stream has been read up to `end`. Returns the last record that was shipped by then.
    pub async fn shipped(&self, end: &BinlogPosition) -> Result<Lsn, Error> {
        let mut reached = self.watch();
        let found = reached.wait_for(|now| now.as_ref().is_some_and(|(at, _)| at >= end)).await;
        found.ok().and_then(|found| Some(found.as_ref()?.1)).ok_or_else(Error::task_failed)
    }

    /// Waits until everything up to `end` is committed.
    pub async fn committed(&self, end: &BinlogPosition) -> Result<Lsn, Error> {
        let lsn = self.shipped(end).await?;
        reaches(&self.ack_task, ToAckTask::WhenCommitted, lsn).await.map(|()| lsn)
    }

    /// Waits until the COMMITs up to `end` may return.
    pub async fn released(&self, end: &BinlogPosition) -> Result<Lsn, Error> {
        let lsn = self.shipped(end).await?;
        reaches(&self.ack_task, ToAckTask::WhenReleased, lsn).await.map(|()| lsn)
    }
}

/// Waits until the EpochStart `start` is committed, and flushed in this member's log.
pub(crate) async fn begun(
    log: &plimsoll_replication::log::LogHandle,
    start: Lsn,
    committed: tokio::sync::oneshot::Receiver<()>,
) -> Result<(), Error> {
    committed.await.map_err(|_| Error::task_failed())?;
    let mut progress = log.progress();
    let flushed = progress.wait_for(|now| now.flushed.is_some_and(|point| point.lsn >= start));
    flushed.await.map_err(|_| plimsoll_replication::log::Error::Stopped)?;
    Ok(())
}
