//! Where an epoch would send SQL, the simulation's server takes over: it speaks only the replication protocol.

use std::pin::Pin;

use tokio::sync::{mpsc, oneshot, watch};
use wal::{BinlogPosition, Lsn};

use crate::error::Error;
use crate::source::SourceParts;
use crate::source::acknowledge::FromStamper;
use crate::source::enable_writes::Reached;

pub(crate) type Task<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

pub(crate) trait SimulatedServer: Send + Sync {
    /// As `enable_writes`: once everything that the binlog held is committed.
    fn open_when_committed(
        &self,
        parts: SourceParts,
        epoch: u32,
        reached: watch::Receiver<Reached>,
        counter: mpsc::Sender<FromStamper>,
    ) -> Task<()>;

    /// As `drain`: it gets everything up to the epoch's start, once that is committed.
    fn drain(
        &self,
        parts: SourceParts,
        start: Lsn,
        committed: oneshot::Receiver<()>,
    ) -> Task<BinlogPosition>;
}
