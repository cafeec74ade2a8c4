//! Stamps transactions and heartbeats, and hands them to the log and the senders.

use plimsoll_node::cluster::LogFormat;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::ship::Turn;
use plimsoll_replication::stamp::{self, Stamped};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use wal::{Body, Codec, Lsn, Timestamp};

use super::context::EpochContext;
use super::timestamps;
use crate::error::Error;
use crate::source::acknowledge::FromStamper;
use crate::source::interface::{Source, Stream};
use crate::state::Topic;

/// Transactions that are stamped together: they were waiting already.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_COUNT: usize = 1024;
/// A batch of this size suggests a backlog, during which this task never has to wait. The senders and the ACKs
/// share its thread.
const YIELD_BYTES: usize = 64 << 10;

impl<S: Source> EpochContext<'_, S> {
    /// Stamps and ships `first` and whatever else has arrived already, as one run; says whether there
    /// was anything to ship.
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
                        let before = self.before.map_or(Lsn::FIRST, |point| point.lsn);
                        self.whole.get_or_insert(before.plus(bodies.len() as u64));
                    }
                    Body::ChunkEnd(_) => self.whole = None,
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

    /// Stamps `bodies` and hands them to the log and to every member; gives the last one's number.
    pub(super) async fn ship(&mut self, bodies: Vec<Body>) -> Result<Lsn, Error> {
        self.ship_counted(bodies, 0).await
    }

    async fn ship_counted(
        &mut self,
        bodies: Vec<Body>,
        mut transactions: u64,
    ) -> Result<Lsn, Error> {
        let timestamps = self.close(bodies.len()).await?;
        // Before they can be acknowledged: routers are sent their GTIDs at that moment.
        self.parts.freshness.names.add(timestamps::named(&bodies, &timestamps, self.before));
        self.window.expect_readers(self.parts.shared.readers.expected());
        let mut last = self.before.map_or(Lsn::FIRST, |point| point.lsn);
        for Stamped { frame, shipped } in self.stamp(bodies, timestamps).await? {
            last = shipped.last;
            // A batch of several frames is counted with its first one.
            let wait = self.timestamps.passed_at(shipped.timestamp);
            self.tell(FromStamper::Shipped(shipped, std::mem::take(&mut transactions), wait))
                .await?;
            let before = self.before.replace(frame.last());
            self.window.push(frame.clone());
            let turn = self.own_log.take(before, frame).await?;
            self.own_log_turned(turn).await?;
        }
        Ok(last)
    }

    /// The cluster goes on without this member's log, as without any other's.
    pub(super) async fn own_log_turned(&mut self, turn: Turn) -> Result<(), Error> {
        let shared = &self.parts.shared;
        match turn {
            Turn::Same => {}
            Turn::Aside(why) => {
                let text = format!(
                    "this member's own log does not count toward the quorum for now: {why}"
                );
                shared.alarm(Topic::OwnLog, Some(Coded::new(Code::OWN_LOG_ASIDE, text)));
            }
            Turn::Takes => {
                if self.own_log.rejoin().await? {
                    shared.alarm(Topic::OwnLog, None);
                }
            }
        }
        Ok(())
    }

    /// A large run is stamped and compressed on another thread: nothing else waits for that, least of
    /// all the ACKs of what came before it, and the next run is read meanwhile.
    async fn stamp(
        &mut self,
        bodies: Vec<Body>,
        timestamps: Vec<Timestamp>,
    ) -> Result<Vec<Stamped>, Error> {
        let mut stamper = self.stamper.take().ok_or(Error::RoleTask)?;
        let bulk = bodies.iter().map(stamp::size).sum::<usize>() > BATCH_BYTES;
        let codec = if bulk { self.bulk_codec() } else { Codec::Lz4 };
        let stamping = move || {
            stamper.set_codec(codec);
            let stamped = stamper.stamp(bodies, timestamps);
            (stamper, stamped)
        };
        let (stamper, stamped) = match bulk {
            true => {
                let stamping = self.intake.beside(spawn_blocking(stamping));
                stamping.await.map_err(|_| Error::RoleTask)?
            }
            false => stamping(),
        };
        self.stamper = Some(stamper);
        Ok(stamped?)
    }

    /// What comes in bulk is compressed more: then the disk and the network are what it waits for, and
    /// no COMMIT waits for the difference. Only once every member reads such frames.
    fn bulk_codec(&self) -> Codec {
        let view = self.parts.view.borrow();
        let format = view.as_ref().map(|view| view.log_format).unwrap_or_default();
        if format >= LogFormat::ZSTD { Codec::Zstd } else { Codec::Lz4 }
    }

    /// Transactions that have come answer as well as a heartbeat, and cost nothing more.
    pub(super) async fn answer_closings(&mut self) -> Result<(), Error> {
        let shipped = match self.intake.try_next() {
            Some(tailed) => self.take_batch(tailed).await?,
            None => false,
        };
        if shipped { Ok(()) } else { self.heartbeat().await }
    }

    pub(super) async fn heartbeat(&mut self) -> Result<(), Error> {
        // The stamper fills in the timestamp that it closes.
        let closed = Timestamp::from_bits(1).ok_or(Error::RoleTask)?;
        self.ship(vec![Body::Heartbeat { closed }]).await.map(drop)
    }
}
