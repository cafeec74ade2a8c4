//! Computes the commit point from the members' reports, and sends the semi-sync ACKs.
//!
//! It is a task of its own, so that an ACK waits neither for reading nor for compression. A record is *released* once its
//! COMMIT may return: when it is committed, or with `ack = "applied"` when a quorum has also applied it.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::{QuorumConfig, Shipper, Voter, causes};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::freshness::Visibility;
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
use crate::error;
use crate::state::{AppliedWatch, Released, Shared, Topic};

/// COMMITs that wait this long for the quorum raise an alarm.
const QUORUM_STALL_ALARM: Duration = Duration::from_secs(1);

/// The sending of an ACK.
pub(crate) type Sending<'a> = Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>>;

/// The half of the replication connection that sends ACKs.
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

/// Messages from the task that stamps and ships, in log order.
pub(crate) enum ToAckTask {
    /// A frame was handed to the log and the senders, with its number of transactions and the end of its commit wait (I27).
    Shipped(Shipped, u64, Option<Instant>),
    /// A new replication connection. The last ACK is repeated on it.
    Connection(Box<dyn Ack>),
    /// The dump connection is being replaced: close its sending half.
    Disconnected,
    /// Commits need these configurations from now on (I6). Answers when they are in use.
    Configs(Vec<QuorumConfig>, oneshot::Sender<()>),
    /// Answers when the log is committed up to this LSN.
    WhenCommitted(Lsn, oneshot::Sender<()>),
    /// Routers wait for the next record.
    Close(Closing),
    /// A promoted replica has applied all earlier records.
    Drained,
    /// Answers when the COMMITs up to this LSN may return.
    WhenReleased(Lsn, oneshot::Sender<()>),
}

/// Waits for `lsn`. `when` is [`ToAckTask::WhenCommitted`] or [`ToAckTask::WhenReleased`].
///
/// # Errors
/// The epoch ended first.
pub(crate) async fn reaches(
    ack_task: &mpsc::Sender<ToAckTask>,
    when: fn(Lsn, oneshot::Sender<()>) -> ToAckTask,
    lsn: Lsn,
) -> Result<(), Error> {
    let (done, reached) = oneshot::channel();
    ack_task.send(when(lsn, done)).await.map_err(|_| Error::task_failed())?;
    reached.await.map_err(|_| Error::task_failed())
}

pub(crate) struct AckTask {
    pub shipper: Shipper,
    pub me: Voter,
    pub tracker: Tracker,
    /// `None` without a replication connection.
    ack: Option<Box<dyn Ack>>,
    pub shared: Shared,
    pub applied: AppliedWatch,
    visibility: Visibility,
    pub commit: watch::Sender<Option<Lsn>>,
    acknowledger: Acknowledger,
    commit_wait: CommitWait,
    /// The server has all released records. `false` while a promoted replica applies its backlog.
    drained: bool,
    await_commit: Vec<(Lsn, oneshot::Sender<()>)>,
    await_release: Vec<(Lsn, oneshot::Sender<()>)>,
    closings: VecDeque<Closing>,
    /// The last shipped record.
    tail: Option<Lsn>,
    /// The last ACK may not have reached the server.
    repeat: bool,
    /// Frames by their last record, when they were handed to the members, and their transactions.
    shipped_at: VecDeque<(Lsn, Instant, u64)>,
    /// A PostgreSQL source holds it while it checks that a commit waits.
    acks: Arc<Mutex<()>>,
    commit_seconds: metrics::Histogram,
    transactions: metrics::Counter,
}

impl AckTask {
    pub fn new(
        parts: &SourceParts,
        shipper: Shipper,
        me: Voter,
        tracker: Tracker,
        drained: bool,
    ) -> (AckTask, watch::Receiver<Option<Lsn>>) {
        let (commit, watched) = watch::channel(None);
        let ack_task = AckTask {
            shipper,
            me,
            tracker,
            ack: None,
            shared: parts.shared.clone(),
            applied: parts.applied.clone(),
            visibility: parts.freshness.visibility.clone(),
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
        (ack_task, watched)
    }

    /// Runs until `stop`.
    ///
    /// # Errors
    /// This source is fenced, or its own log failed.
    pub async fn run(
        mut self,
        mut stamper: mpsc::Receiver<ToAckTask>,
        mut peers: mpsc::Receiver<PeerEvent>,
        log: LogHandle,
        stop: CancellationToken,
    ) -> Result<(), Error> {
        let mut stall_check = tokio::time::interval(QUORUM_STALL_ALARM);
        stall_check.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut own, mut promised) = (log.progress(), log.promised());
        let mut stuck_at = None;
        let ended = loop {
            let mut is_check_due = false;
            // A flush that completes no quorum is read with the next report, which saves a wake-up per commit.
            let needs_own =
                self.tail.is_some_and(|tail| self.tracker.waits_only_for(&self.me, tail));
            tokio::select! {
                () = stop.cancelled() => break Ok(()),
                Some(message) = stamper.recv() => self.on_stamper_message(message),
                Some(event) = peers.recv() => {
                    if let Err(error) = self.on_peer_event(event) {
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
                _ = stall_check.tick() => is_check_due = true,
            }
            let progress = Some(own.borrow_and_update()).filter(watch::Ref::has_changed);
            if let Some(Err(error)) = progress.map(|it| it.clone()).map(|it| self.flushed(&it)) {
                break Err(error);
            }
            if let Err(error) = self.advance().await {
                break Err(error);
            }
            if is_check_due {
                stuck_at = self.check_stall(stuck_at);
            }
        };
        // After the end of its epoch, a shipper gives no token and sends no ACK (I3, I4).
        self.acknowledger.fence();
        self.shared.ack_state().released = None;
        ended
    }

    fn on_stamper_message(&mut self, message: ToAckTask) {
        match message {
            ToAckTask::Shipped(shipped, transactions, wait) => {
                self.commit_wait.shipped(shipped.last, wait);
                self.tail = Some(shipped.last);
                self.shipped_at.push_back((shipped.last, Instant::now(), transactions));
                self.acknowledger.shipped(shipped);
            }
            ToAckTask::Connection(ack) => {
                // The last ACK may have been lost with the old connection, or not sent for lack of one.
                self.ack = Some(ack);
                self.repeat = true;
            }
            ToAckTask::Configs(configs, done) => {
                self.tracker.set_configs(configs);
                // The receiver may have ended with its epoch.
                let _ = done.send(());
            }
            ToAckTask::Disconnected => self.ack = None,
            ToAckTask::Close(closing) => {
                // Without a quorum, routers give up and ask again (I14).
                self.closings.retain(|old| old.routers.iter().any(|router| !router.is_closed()));
                self.closings.push_back(closing);
            }
            ToAckTask::Drained => self.drained = true,
            ToAckTask::WhenCommitted(lsn, done) => self.await_commit.push((lsn, done)),
            ToAckTask::WhenReleased(lsn, done) => self.await_release.push((lsn, done)),
        }
    }

    fn on_peer_event(&mut self, event: PeerEvent) -> Result<(), Error> {
        match event {
            PeerEvent::Reported { voter, reported } => self.tracker.report(voter, reported),
            PeerEvent::Fenced { member, promised } => {
                tracing::warn!(code = %Code::FENCED, peer = %member, epoch = %promised.epoch,
                    "fenced by a newer epoch");
                return Err(error::fenced(member));
            }
            PeerEvent::State { member, trouble } => self.shared.change(|state| {
                match trouble {
                    Some(trouble) => state.in_epoch.peers.insert(member, trouble),
                    None => state.in_epoch.peers.remove(&member),
                };
            }),
            PeerEvent::Shortened(epoch, voter) => self.shared.change(|state| {
                state.in_epoch.shortened.insert((epoch, voter));
            }),
            PeerEvent::Damaged { member, trouble } => {
                self.shared.damage_met();
                self.shared.change(|state| {
                    state.in_epoch.peers.insert(member, trouble);
                });
            }
            PeerEvent::Broken(error) => return Err(error),
        }
        Ok(())
    }

    /// Counts the local log's flush toward the quorum. Fails if that log has promised another shipper.
    fn flushed(&mut self, progress: &Progress) -> Result<(), Error> {
        if progress.promised != Some(self.shipper) {
            return Err(error::fenced(&self.me.member));
        }
        let flushed = progress.reportable.map(|point| point.lsn);
        self.tracker.report(self.me.clone(), Reported { flushed, applied: None });
        Ok(())
    }

    /// Publishes the commit point, wakes the tasks that wait for it, and sends one ACK for all newly released records.
    async fn advance(&mut self) -> Result<(), Error> {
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
                self.visibility.may_show(timestamp);
            }
        }
        reached(&mut self.await_release, release);
        let repeated = || self.acknowledger.acknowledged().filter(|_| self.repeat).cloned();
        if let Some(position) = newest.or_else(repeated) {
            self.acknowledge(position).await;
        }
        Ok(())
    }

    /// Sends the ACK for `position`. After a failure it is repeated on the next connection, which the shipping task opens
    /// when its reads fail too.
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

    /// Raises an alarm with the lagging members if `stuck_at`, the tail at the last check, is still not released.
    /// Returns the value for the next check.
    fn check_stall(&self, stuck_at: Option<Lsn>) -> Option<Lsn> {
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
            // Otherwise it lists the timestamp servers that do not answer.
            if !state.alarms.contains_key(&Topic::Timestamps) {
                state.in_epoch.waiting_for = names;
            }
        });
        tail
    }
}

fn reached(awaited: &mut Vec<(Lsn, oneshot::Sender<()>)>, now: Lsn) {
    for (_, done) in awaited.extract_if(.., |(lsn, _)| *lsn <= now) {
        // The receiver may have ended with its epoch.
        let _ = done.send(());
    }
}
