//! The other half of an epoch: reports in; commit point, ACKs and state out.
//!
//! A task of its own, so that an ACK does not wait behind transactions that are being read, nor behind a
//! large one that is being compressed.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::{QuorumConfig, Shipper, Voter, causes};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::freshness::Shown;
use plimsoll_replication::ack::{Acknowledger, Shipped};
use plimsoll_replication::log::{self, LogHandle, Progress};
use plimsoll_replication::quorum::{Reported, Tracker};
use plimsoll_replication::ship::sender::PeerEvent;
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wal::{BinlogPosition, Epoch, Lsn, Timestamp};

use super::SourceParts;
use super::commit_wait::CommitWait;
use crate::error::{Error, Failure};
use crate::state::{AppliedWatch, Released, Shared, Topic};

/// A quorum that lets COMMITs wait so long is worth an alarm.
const PATIENCE: Duration = Duration::from_secs(1);

/// An acknowledgement on its way.
pub(crate) type Sending<'a> = Pin<Box<dyn Future<Output = Result<(), Failure>> + Send + 'a>>;

/// The way back to the server.
pub(crate) trait Ack: Send {
    /// Releases every COMMIT up to `position` (I3).
    fn acknowledge<'a>(&'a mut self, position: &'a BinlogPosition) -> Sending<'a>;
}

/// Routers that get `timestamp` when its record is committed (I11).
pub(crate) struct Closing {
    pub lsn: Lsn,
    pub timestamp: Timestamp,
    pub routers: Vec<oneshot::Sender<Timestamp>>,
}

/// What the stamping half tells the counting half, in order.
pub(crate) enum FromStamper {
    /// A frame goes to the log and the members. It completes so many transactions, and has a commit wait until then.
    Shipped(Shipped, u64, Option<Instant>),
    /// The tail is connected: acknowledge there from now on, what was released before too.
    Connection(Box<dyn Ack>),
    /// The dump connection is being replaced: close its sending half.
    Disconnected,
    /// Commit needs these from now on (I6); say when it does.
    Configs(Vec<QuorumConfig>, oneshot::Sender<()>),
    /// Say when everything up to here is committed.
    WhenCommitted(Lsn, oneshot::Sender<()>),
    /// Routers wait for the next record.
    Close(Closing),
    /// The server has everything that was committed before: a replica that became the source.
    Drained,
    /// Say when COMMITs up to here may return.
    WhenReleased(Lsn, oneshot::Sender<()>),
}

/// Waits until the counting half has got to `lsn`, as `when` asks: [`FromStamper::WhenCommitted`] or
/// [`FromStamper::WhenReleased`].
///
/// # Errors
/// [`Error::RoleTask`]: the epoch ended first.
pub(crate) async fn reaches(
    counter: &mpsc::Sender<FromStamper>,
    when: fn(Lsn, oneshot::Sender<()>) -> FromStamper,
    lsn: Lsn,
) -> Result<(), Error> {
    let (done, reached) = oneshot::channel();
    counter.send(when(lsn, done)).await.map_err(|_| Error::RoleTask)?;
    reached.await.map_err(|_| Error::RoleTask)
}

pub(crate) struct Counter {
    pub shipper: Shipper,
    pub me: Voter,
    pub tracker: Tracker,
    /// `None` while the tail is not connected.
    ack: Option<Box<dyn Ack>>,
    pub shared: Shared,
    pub applied: AppliedWatch,
    shown: Shown,
    pub commit: watch::Sender<Option<Lsn>>,
    acknowledger: Acknowledger,
    commit_wait: CommitWait,
    /// What is released is in the server too.
    drained: bool,
    await_commit: Vec<(Lsn, oneshot::Sender<()>)>,
    await_release: Vec<(Lsn, oneshot::Sender<()>)>,
    closings: VecDeque<Closing>,
    tail: Option<Lsn>,
    repeat: bool,
    /// Frames by their last record, when they were handed to the members, and their transactions.
    shipped_at: VecDeque<(Lsn, Instant, u64)>,
    /// A verification takes it while nothing may become visible at the source.
    acks: Arc<Mutex<()>>,
    commit_seconds: metrics::Histogram,
    transactions: metrics::Counter,
}

impl Counter {
    pub fn new(
        parts: &SourceParts,
        shipper: Shipper,
        me: Voter,
        tracker: Tracker,
        drained: bool,
    ) -> (Counter, watch::Receiver<Option<Lsn>>) {
        let (commit, watched) = watch::channel(None);
        let counter = Counter {
            shipper,
            me,
            tracker,
            ack: None,
            shared: parts.shared.clone(),
            applied: parts.applied.clone(),
            shown: parts.freshness.shown.clone(),
            commit,
            acknowledger: Acknowledger::default(),
            commit_wait: CommitWait::default(),
            drained,
            await_commit: Vec::new(),
            await_release: Vec::new(),
            closings: VecDeque::new(),
            tail: None,
            repeat: false,
            shipped_at: VecDeque::new(),
            acks: parts.acks.clone(),
            commit_seconds: metrics::histogram!(plimsoll_node::metrics::COMMIT),
            transactions: metrics::counter!(plimsoll_node::metrics::TRANSACTIONS),
        };
        (counter, watched)
    }

    /// Counts until stopped.
    ///
    /// # Errors
    /// [`Error::Fenced`], or this agent's own log failed.
    pub async fn run(
        mut self,
        mut stamper: mpsc::Receiver<FromStamper>,
        mut peers: mpsc::Receiver<PeerEvent>,
        log: LogHandle,
        stop: CancellationToken,
    ) -> Result<(), Error> {
        let mut look = tokio::time::interval(PATIENCE);
        look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut own, mut promised) = (log.progress(), log.promised());
        let mut stuck_at = None;
        let ended = loop {
            let mut looks = false;
            // A flush that completes no quorum is read with the next report, which saves a wake-up per commit.
            let needs_own =
                self.tail.is_some_and(|tail| self.tracker.waits_only_for(&self.me, tail));
            tokio::select! {
                () = stop.cancelled() => break Ok(()),
                Some(told) = stamper.recv() => self.told(told),
                Some(event) = peers.recv() => {
                    if let Err(error) = self.heard(event) {
                        break Err(error);
                    }
                }
                Ok(()) = own.changed(), if needs_own => own.mark_changed(),
                changed = promised.changed() => {
                    if changed.is_err() {
                        break Err(log::Error::Stopped.into());
                    }
                }
                () = self.commit_wait.next(self.tracker.commit()) => {}
                _ = look.tick() => looks = true,
            }
            let progress = Some(own.borrow_and_update()).filter(watch::Ref::has_changed);
            if let Some(Err(error)) = progress.map(|it| it.clone()).map(|it| self.flushed(&it)) {
                break Err(error);
            }
            if let Err(error) = self.count().await {
                break Err(error);
            }
            if looks {
                stuck_at = self.look(stuck_at);
            }
        };
        // Whoever was fenced hands out no token and acknowledges nothing (I3, I4).
        self.acknowledger.fence();
        self.shared.ack_state().released = None;
        ended
    }

    fn told(&mut self, told: FromStamper) {
        match told {
            FromStamper::Shipped(shipped, transactions, wait) => {
                self.commit_wait.shipped(shipped.last, wait);
                self.tail = Some(shipped.last);
                self.shipped_at.push_back((shipped.last, Instant::now(), transactions));
                self.acknowledger.shipped(shipped);
            }
            FromStamper::Connection(ack) => {
                // The last ACK may have been lost with the old connection, and what was released while
                // there was none was not told at all.
                self.ack = Some(ack);
                self.repeat = true;
            }
            FromStamper::Configs(configs, done) => {
                self.tracker.set_configs(configs);
                // Whoever asked may be over.
                let _ = done.send(());
            }
            FromStamper::Disconnected => self.ack = None,
            FromStamper::Close(closing) => {
                // Without a quorum, routers give up and ask again (I14).
                self.closings.retain(|old| old.routers.iter().any(|router| !router.is_closed()));
                self.closings.push_back(closing);
            }
            FromStamper::Drained => self.drained = true,
            FromStamper::WhenCommitted(lsn, done) => self.await_commit.push((lsn, done)),
            FromStamper::WhenReleased(lsn, done) => self.await_release.push((lsn, done)),
        }
    }

    fn heard(&mut self, event: PeerEvent) -> Result<(), Error> {
        match event {
            PeerEvent::Reported { voter, reported } => self.tracker.report(voter, reported),
            PeerEvent::Fenced { member, promised } => {
                tracing::warn!(code = %Code::FENCED, peer = %member, epoch = %promised.epoch,
                    "fenced by a newer epoch");
                return Err(Error::Fenced { by: member.to_string() });
            }
            PeerEvent::State { member, trouble } => self.shared.change(|state| {
                match trouble {
                    Some(trouble) => state.peers.insert(member, trouble),
                    None => state.peers.remove(&member),
                };
            }),
            PeerEvent::Damaged { member, trouble } => {
                self.shared.damage_met();
                self.shared.change(|state| {
                    state.peers.insert(member, trouble);
                });
            }
            PeerEvent::Broken(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn flushed(&mut self, progress: &Progress) -> Result<(), Error> {
        if progress.promised != Some(self.shipper) {
            return Err(Error::Fenced { by: self.me.member.to_string() });
        }
        let flushed = progress.reportable.map(|point| point.lsn);
        self.tracker.report(self.me.clone(), Reported { flushed, applied: None });
        Ok(())
    }

    async fn count(&mut self) -> Result<(), Error> {
        let passed = self.commit_wait.passed();
        let Some(commit) = self.tracker.commit().min(passed) else { return Ok(()) };
        self.commit.send_if_modified(|now| {
            let more = *now < Some(commit);
            *now = (*now).max(Some(commit));
            more
        });
        reached(&mut self.await_commit, commit);
        while let Some(closing) = self.closings.pop_front_if(|closing| closing.lsn <= commit) {
            for router in closing.routers {
                // It may have given up.
                let _ = router.send(closing.timestamp);
            }
        }
        let Some(release) = self.tracker.release().min(passed) else { return Ok(()) };
        let acks = self.acks.clone();
        let _open = acks.lock().await;
        while let Some((_, since, count)) =
            self.shipped_at.pop_front_if(|(lsn, ..)| *lsn <= release)
        {
            let waited = since.elapsed();
            self.commit_seconds.record(waited);
            self.transactions.increment(count);
            self.shared.ack_state().totals.add(count, waited);
        }
        let newest = self.acknowledger.release(release);
        if let Some((lsn, timestamp)) = self.acknowledger.released() {
            // Before the ACK: a token asked for after COMMIT returned has to cover it.
            let epoch: Epoch = self.shipper.epoch;
            let released = Some(Released { epoch, lsn, timestamp });
            {
                let mut ack_state = self.shared.ack_state();
                if ack_state.released != released {
                    (ack_state.released, ack_state.at) = (released, Some(Instant::now()));
                }
            }
            if self.drained {
                self.applied.set(Some((lsn, timestamp)));
                self.shown.may_show(timestamp);
            }
        }
        reached(&mut self.await_release, release);
        let repeated = || self.acknowledger.acknowledged().filter(|_| self.repeat).cloned();
        if let Some(position) = newest.or_else(repeated) {
            self.acknowledge(position).await;
        }
        Ok(())
    }

    /// Lets the master's COMMITs go up to `position`. What cannot be sent is sent on the next
    /// connection: the stamper learns from its own half that this one is lost.
    async fn acknowledge(&mut self, position: BinlogPosition) {
        self.repeat = true;
        if self.shared.ack_state().semi_sync_off {
            return;
        }
        let Some(ack) = &mut self.ack else { return };
        match ack.acknowledge(&position).await {
            Ok(()) => {
                self.repeat = false;
                self.shared.ack_state().acknowledged = Some(position);
            }
            Err(error) => {
                tracing::warn!(code = %error.code(), error = causes(&error), "an ACK was not sent");
                self.ack = None;
            }
        }
    }

    /// Once a second: does anything wait for the quorum? An alarm names for whom.
    fn look(&self, stuck_at: Option<Lsn>) -> Option<Lsn> {
        let waiting = self.acknowledger.waiting() > 0;
        let tail = self.tail.filter(|_| waiting);
        let stuck = tail.is_some() && stuck_at.is_some() && self.tracker.release() < stuck_at;
        let behind = match tail {
            Some(tail) if stuck => self.tracker.behind(tail),
            _ => Vec::new(),
        };
        let names: Vec<_> = behind.into_iter().map(|voter| voter.member).collect();
        let alarm = (!names.is_empty()).then(|| {
            let names: Vec<&str> = names.iter().map(|name| name.as_str()).collect();
            let waits =
                if self.shared.is_asynchronous() { "replication waits" } else { "COMMITs wait" };
            let text = format!("{waits}: the quorum lacks {}", names.join(", "));
            Coded::new(Code::QUORUM_LACKS, text)
        });
        self.shared.alarm(Topic::Quorum, alarm);
        self.shared.change(|state| {
            // Else it names the timestamp servers that do not answer.
            if !state.alarms.contains_key(&Topic::Timestamps) {
                state.waiting_for = names;
            }
        });
        tail
    }
}

fn reached(awaited: &mut Vec<(Lsn, oneshot::Sender<()>)>, now: Lsn) {
    for (_, done) in awaited.extract_if(.., |(lsn, _)| *lsn <= now) {
        // Who asked may be gone with its epoch.
        let _ = done.send(());
    }
}
