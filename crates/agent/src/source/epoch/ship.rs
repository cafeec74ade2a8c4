//! Stamps transactions and heartbeats, and hands them to the log and the senders.

use plimsoll_node::Error;
use plimsoll_node::cluster::LogFormat;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::ship::OwnLogChange;
use plimsoll_replication::stamp::{self, Stamped};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use wal::{Body, Codec, Lsn, Timestamp};

use super::context::EpochContext;
use super::timestamps;
use crate::source::acknowledge::ToAckTask;
use crate::source::interface::{Source, Stream};
use crate::state::Topic;

/// Limits of a batch. It takes only transactions that have arrived already.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_COUNT: usize = 1024;
/// A batch of this size suggests a backlog, during which this task never has to wait. The senders and the ACKs
/// share its thread.
const YIELD_BYTES: usize = 64 << 10;
/// Nothing is read beside a batch of this size. The next event may be as large, and each is in memory twice.
const READ_AHEAD_MAX: usize = 16 << 20;

impl<S: Source> EpochContext<'_, S> {
    /// Stamps and ships `first` and whatever else has arrived, as one batch. `false` if none of it needs a record.
    pub(super) async fn take_batch(
        &mut self,
        first: <S::Stream as Stream>::Item,
    ) -> Result<bool, Error> {
        let mut bodies = Vec::new();
        let (mut bytes, mut transactions, mut next) = (0, 0, Some(first));
        while let Some(item) = next.take() {
            if let Some((body, completed)) = self.source.record(item) {
                match body {
                    Body::Chunk(_) => {
                        let last_shipped = self.last_shipped.map_or(Lsn::FIRST, |point| point.lsn);
                        self.before_chunks.get_or_insert(last_shipped.plus(bodies.len() as u64));
                    }
                    Body::ChunkEnd(_) => self.before_chunks = None,
                    _ => {}
                }
                (bytes, transactions) = (bytes + stamp::size(&body), transactions + completed);
                bodies.push(body);
            }
            if bytes < BATCH_BYTES && bodies.len() < BATCH_COUNT {
                next = self.intake.try_next();
            }
        }
        if bodies.is_empty() {
            return Ok(false);
        }
        let last = self.ship_counted(bodies, transactions).await?;
        self.parts.shared.ack_state().received = Some((Instant::now(), last));
        if bytes >= YIELD_BYTES {
            tokio::task::yield_now().await;
        }
        Ok(true)
    }

    /// Stamps `bodies` and hands them to the log and to every member; returns the last LSN.
    pub(super) async fn ship(&mut self, bodies: Vec<Body>) -> Result<Lsn, Error> {
        self.ship_counted(bodies, 0).await
    }

    async fn ship_counted(
        &mut self,
        bodies: Vec<Body>,
        mut transactions: u64,
    ) -> Result<Lsn, Error> {
        let timestamps = self.next_timestamps(bodies.len()).await?;
        // Before they can be acknowledged: routers are sent their GTIDs at that moment.
        self.parts.freshness.names.add(timestamps::named(&bodies, &timestamps, self.last_shipped));
        self.window.expect_readers(self.parts.shared.readers.expected());
        let mut last = self.last_shipped.map_or(Lsn::FIRST, |point| point.lsn);
        for Stamped { frame, shipped } in self.stamp(bodies, timestamps).await? {
            last = shipped.last;
            // A batch of several frames is counted with its first one.
            let wait = self.timestamps.passed_at(shipped.timestamp);
            self.send(ToAckTask::Shipped(shipped, std::mem::take(&mut transactions), wait)).await?;
            let last_shipped = self.last_shipped.replace(frame.last());
            self.window.push(frame.clone());
            self.space.iter_mut().for_each(|space| space.shipped(&frame));
            let turn = self.own_log.take(last_shipped, frame).await?;
            self.on_own_log_change(turn).await?;
        }
        Ok(last)
    }

    /// The cluster goes on without this member's log, as without any other's.
    pub(super) async fn on_own_log_change(&mut self, turn: OwnLogChange) -> Result<(), Error> {
        let shared = &self.parts.shared;
        match turn {
            OwnLogChange::Same => {}
            OwnLogChange::Aside(why) => {
                let text = format!(
                    "this member's own log does not count toward the quorum for now: {why}"
                );
                shared.alarm(Topic::OwnLog, Some(Coded::new(Code::OWN_LOG_ASIDE, text)));
            }
            OwnLogChange::Takes => {
                if self.own_log.rejoin().await? {
                    shared.alarm(Topic::OwnLog, None);
                }
            }
        }
        Ok(())
    }

    /// A large batch is stamped and compressed on another thread, so that earlier ACKs do not wait for it. The next
    /// batch is read meanwhile.
    async fn stamp(
        &mut self,
        bodies: Vec<Body>,
        timestamps: Vec<Timestamp>,
    ) -> Result<Vec<Stamped>, Error> {
        let mut stamper = self.stamper.take().ok_or_else(Error::task_failed)?;
        let bytes: usize = bodies.iter().map(stamp::size).sum();
        // A spool keeps nothing for long, and holds up no ACK.
        let is_bulk = bytes > BATCH_BYTES && (self.space.is_none() || bytes >= READ_AHEAD_MAX);
        let codec = if is_bulk { self.bulk_codec() } else { Codec::Lz4 };
        let stamping = move || {
            stamper.set_codec(codec);
            let stamped = stamper.stamp(bodies, timestamps);
            (stamper, stamped)
        };
        let (stamper, stamped) = match bytes {
            _ if !is_bulk => Ok(stamping()),
            READ_AHEAD_MAX.. => spawn_blocking(stamping).await,
            _ => self.intake.beside(spawn_blocking(stamping)).await,
        }
        .map_err(|_| Error::task_failed())?;
        self.stamper = Some(stamper);
        stamped
    }

    /// Disk and network limit large batches, so they get stronger compression, once every member can read it.
    fn bulk_codec(&self) -> Codec {
        let view = self.parts.view.borrow();
        let format = view.as_ref().map(|view| view.log_format).unwrap_or_default();
        if format >= LogFormat::ZSTD { Codec::Zstd } else { Codec::Lz4 }
    }

    /// Ships a record for the routers that wait for a closed timestamp: a transaction if one has arrived, or a heartbeat.
    pub(super) async fn answer_closings(&mut self) -> Result<(), Error> {
        let item = if self.has_space() { self.intake.try_next() } else { None };
        let shipped = match item {
            Some(item) => self.take_batch(item).await?,
            None => false,
        };
        if shipped { Ok(()) } else { self.heartbeat().await }
    }

    /// Once a second without other records. Retention keeps all that follows the last transaction, so the heartbeats of
    /// an idle source stop before they fill a spool's disk.
    pub(super) async fn idle_heartbeat(&mut self) -> Result<(), Error> {
        if self.space.as_mut().is_some_and(|space| space.is_short(self.parts)) {
            let mut acks = self.parts.shared.ack_state();
            let released = acks.released.map(|last| last.lsn);
            let is_idle = released > acks.received.map(|(_, lsn)| lsn);
            if is_idle && released == self.last_shipped.map(|last| last.lsn) {
                acks.at = Some(Instant::now());
                return Ok(());
            }
        }
        self.heartbeat().await
    }

    async fn heartbeat(&mut self) -> Result<(), Error> {
        // The stamper fills in the timestamp that it closes.
        let closed = Timestamp::from_bits(1).ok_or_else(Error::task_failed)?;
        self.ship(vec![Body::Heartbeat { closed }]).await.map(drop)
    }
}
