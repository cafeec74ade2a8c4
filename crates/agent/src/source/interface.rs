//! What an epoch needs of a database server. MySQL, PostgreSQL and the simulation each implement it.

use std::pin::Pin;

use plimsoll_node::Error;
use plimsoll_node::cluster::Shipper;
use plimsoll_replication::log::LogState;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use wal::{BinlogPosition, Body, EpochStart, Lsn};

use super::acknowledge::Ack;
use super::progress::Progress;

/// Work that runs beside the epoch. An error ends the epoch.
pub(crate) type Task<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

/// The server's changes in commit order: its binlog, or its WAL.
pub(crate) trait Stream: Send + 'static {
    type Item: Send;

    /// Cancel-safe.
    fn next(&mut self) -> impl Future<Output = Result<Self::Item, Error>> + Send;

    /// What has arrived already.
    fn try_next(&mut self) -> Result<Option<Self::Item>, Error>;

    /// Where the last item ends.
    fn position(&self) -> &BinlogPosition;

    /// About how many bytes `item` holds.
    fn size(item: &Self::Item) -> usize;
}

/// A stream, and the half that sends ACKs if the server takes them.
pub(crate) type Connection<S> = (S, Option<Box<dyn Ack>>);

/// How an epoch begins.
pub(crate) struct Resumed {
    /// Its first record.
    pub start: EpochStart,
    /// The server was a replica, and may lack some of the log.
    pub was_replica: bool,
}

/// The server of the member that is the source. It lives through all epochs of that role.
pub(crate) trait Source: Send + Sync + 'static {
    type Stream: Stream;

    /// Before an epoch is asked for: checks the server, and finds out whether its COMMITs wait. Never makes them wait.
    fn prepare(&mut self) -> impl Future<Output = Result<(), Error>> + Send;

    /// Finds where the adopted log ends at the server (I17). `cancellation` ends with the epoch.
    fn resume(
        &mut self,
        log: &LogState,
        cancellation: &CancellationToken,
    ) -> impl Future<Output = Result<Resumed, Error>> + Send;

    /// A record that must directly follow the EpochStart.
    fn second_record(&mut self) -> Option<Body> {
        None
    }

    /// Gives a replica's server everything up to the EpochStart `start`, once that is `committed`. Returns where the
    /// server's own changes begin.
    fn drain(&self, start: Lsn, committed: oneshot::Receiver<()>) -> Task<BinlogPosition>;

    /// The record that names that position, if the stream does not.
    fn drained(&mut self, position: &BinlogPosition) -> Option<Body>;

    /// Opens the stream after the last record, once that is `released` (I3). Returns soon after `cancellation` ends.
    fn connect(
        &mut self,
        released: oneshot::Receiver<()>,
        cancellation: &CancellationToken,
    ) -> Task<Connection<Self::Stream>>;

    /// Notes a new stream, or why one was lost.
    fn connected(&self, stream: Result<&Self::Stream, &Error>);

    /// Whether the stream must be opened again, after `plimsoll protect on` or `off`.
    fn must_reconnect(&self) -> bool {
        false
    }

    /// The record for `item`, if it needs one, and the transactions that it completes. A new stream continues after it.
    fn record(&mut self, item: <Self::Stream as Stream>::Item) -> Option<(Body, u64)>;

    /// A record of the source's own state, if one is due after the record `last`.
    fn state_record(&mut self, _last: Lsn) -> Option<Body> {
        None
    }

    /// Makes the server writable, and whatever else lasts as long as the epoch. Its own changes begin at `position`.
    fn epoch_tasks(
        &self,
        shipper: Shipper,
        position: BinlogPosition,
        progress: Progress,
    ) -> Vec<Task<()>>;

    /// Stops the server's writes for a switchover, through [`super::switchover::hand_over`].
    fn hand_over(&self, shipper: Shipper, progress: Progress) -> Task<()>;

    /// Recovers the sessions that the epoch's tasks have held.
    fn epoch_ended(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }
}
