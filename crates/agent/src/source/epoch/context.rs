//! The state of a running epoch, and its messages to the task that acknowledges.

use std::sync::Arc;

use bytes::Bytes;
use plimsoll_mysql::server::Session;
use plimsoll_node::cluster::{Grant, QuorumConfig};
use plimsoll_replication::ship::{OwnLog, Window};
use plimsoll_replication::stamp::Stamper;
use plimsoll_replication::timestamp::TimestampClient;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use wal::Lsn;

use super::senders::Senders;
use crate::error::Error;
use crate::mysql::capture::attach::Opening;
use crate::mysql::capture::read_ahead::Intake;
use crate::mysql::capture::reader::{From, Reader};
use crate::source::acknowledge::FromStamper;
use crate::source::drain::Draining;
use crate::source::{SourceParts, enable_writes};

pub(super) struct Reign<'a> {
    pub parts: &'a SourceParts,
    pub timestamps: &'a TimestampClient,
    pub grant: &'a Grant,
    pub term: CancellationToken,
    /// Here while it does not stamp a large transaction elsewhere.
    pub stamper: Option<Stamper>,
    pub window: Arc<Window>,
    pub own_log: OwnLog,
    pub senders: &'a mut Senders,
    pub to_counter: mpsc::Sender<FromStamper>,
    pub before: Option<wal::LogPoint>,
    pub reader: Reader,
    /// Where a lost tail connection would go on.
    pub from: From,
    /// The last record before the pieces of a transaction whose end has not come; `None` between
    /// transactions.
    pub whole: Option<Lsn>,
    /// Here while the tail is open; with the task that opens it meanwhile.
    pub control: Option<Session>,
    pub intake: Intake,
    pub opening: Option<JoinHandle<Opening>>,
    /// While a server that becomes the source still applies.
    pub draining: Option<Draining>,
    /// The server is being closed for another.
    pub closing: bool,
    /// The event in force at the reign's start.
    pub format_description: Bytes,
    /// The rules that commit needs, as last told to the counter.
    pub configs: Vec<QuorumConfig>,
    /// To the opener: where the tail stands, and the record shipped last.
    pub reached: watch::Sender<enable_writes::Reached>,
    /// What is told to the coordinator once something is committed.
    pub duties: JoinSet<Result<(), Error>>,
    #[cfg(feature = "sim")]
    pub simulated: Option<Arc<dyn super::simulation::SimulatedServer>>,
}

impl Reign<'_> {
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
