//! Runs one epoch: stamps the server's transactions, and appends them to the log of every member.
//!
//! This task reads and stamps, and hands the frames to the local log and the window. One sender for each other member
//! takes them from the window. The ACK task gets the members' reports, and publishes the commit point in a `watch`.
//! The end of this task or the ACK task ends the epoch.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::{Grant, MemberAddress, Voter};
use plimsoll_node::poll;
use plimsoll_replication::log::LogState;
use plimsoll_replication::quorum::Tracker;
use plimsoll_replication::ship::sender::{PeerEvent, SenderContext};
use plimsoll_replication::ship::{OwnLog, Window};
use plimsoll_replication::stamp::Stamper;
use plimsoll_replication::timestamp::{Reservation, TimestampClient};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use wal::{Body, EpochStart, Lsn};

use super::context::{EpochContext, finished};
use super::read_ahead::Intake;
use super::senders::Senders;
use super::space::{self, Space};
use crate::source::SourceParts;
use crate::source::acknowledge::AckTask;
use crate::source::interface::{Resumed, Source};
use crate::source::retry::persist;
use crate::state::Topic;

/// The frames that stay in memory for other members. No commit waits for those of a spool.
const WINDOW_BYTES: usize = 32 << 20;
const SPOOL_WINDOW_BYTES: usize = 4 << 20;

/// Frames shipped and not yet seen by the ACK task.
const SHIPPED_QUEUE: usize = 1024;

/// Reports not yet counted, of all members.
const REPORT_QUEUE: usize = 256;

/// An idle source logs a heartbeat this often, which shows that the quorum still commits.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// How often the stream's position is published while a task waits for it.
const POSITION_PERIOD: Duration = Duration::from_millis(5);

/// What an epoch begins with.
pub(crate) struct Begun {
    pub grant: Grant,
    pub adopted_log: LogState,
    pub resumed: Resumed,
}

/// Runs the epoch until `cancellation` is cancelled or something fails. Cancels `cancellation` then.
pub(crate) async fn run(
    parts: &SourceParts,
    source: &mut impl Source,
    timestamps: &Arc<TimestampClient>,
    Begun { grant, adopted_log, resumed: Resumed { start, was_replica } }: Begun,
    cancellation: CancellationToken,
) -> Result<(), Error> {
    let me = Voter { member: parts.config.name.clone(), incarnation: parts.log.incarnation() };
    let first = Lsn::after(adopted_log.tail.map(|tail| tail.lsn));
    let tracker = Tracker::new(grant.commit.clone(), first, me.member.clone(), grant.ack);
    let (ack_task, commit) = AckTask::new(parts, grant.shipper, me, tracker, !was_replica);
    let (to_ack_task, from_stamper) = mpsc::channel(SHIPPED_QUEUE);
    let (events, peer_events) = mpsc::channel(REPORT_QUEUE);
    let limit = if parts.config.spool.is_some() { SPOOL_WINDOW_BYTES } else { WINDOW_BYTES };
    let window = Arc::new(Window::new(adopted_log.epochs.clone(), limit));
    let mut ack_handle = tokio::spawn(ack_task.run(
        from_stamper,
        peer_events,
        parts.log.clone(),
        cancellation.clone(),
    ));
    let grant = Arc::new(grant);
    let context = shared_by_senders(parts, (&grant, &window), commit.clone(), events);
    let others: Vec<MemberAddress> =
        grant.members.iter().filter(|one| one.member != parts.config.name).cloned().collect();
    let own_log = OwnLog::new(context.clone(), &others);
    let mut senders = Senders::new(context, &cancellation);
    senders.send_to(&others);
    let own = (parts.config.name.clone(), parts.timekeeping.server.clone());
    let (epoch, adopted) = (grant.shipper.epoch, adopted_log.last_timestamp);
    let mut running = EpochContext {
        parts,
        timestamps: Reservation::new(timestamps.clone(), own, epoch, adopted),
        grant: &grant,
        cancellation: cancellation.clone(),
        stamper: Some(stamper(&grant, &adopted_log)),
        window,
        own_log,
        space: Space::of(&parts.config),
        senders: &mut senders,
        to_ack_task,
        last_shipped: adopted_log.tail,
        source,
        before_chunks: None,
        intake: Intake::default(),
        opening: None,
        draining: None,
        is_handing_over: false,
        configs: grant.commit.clone(),
        reached: watch::Sender::new(None),
        tasks: JoinSet::new(),
    };
    let mut ack_result = None;
    let ended = tokio::select! {
        ended = running.run(start, was_replica) => ended,
        done = &mut ack_handle => {
            ack_result = Some(done.unwrap_or(Err(Error::task_failed())));
            Ok(())
        }
        () = cancellation.cancelled() => Ok(()),
    };
    cancellation.cancel();
    running.end_tasks().await;
    drop(running);
    let ended = cause(ack_result, ack_handle, ended).await;
    senders.ended().await;
    ended
}

fn shared_by_senders(
    parts: &SourceParts,
    (grant, window): (&Arc<Grant>, &Arc<Window>),
    commit: watch::Receiver<Option<Lsn>>,
    events: mpsc::Sender<PeerEvent>,
) -> SenderContext {
    SenderContext {
        identity: parts.identity.clone(),
        grant: grant.clone(),
        log: parts.log.clone(),
        archive: parts.archived.as_ref().map(|archived| archived.archive.clone()),
        window: window.clone(),
        commit,
        events,
    }
}

/// Continues after the adopted log.
fn stamper(grant: &Grant, adopted_log: &LogState) -> Stamper {
    let LogState { tail, chain, last_timestamp, .. } = adopted_log;
    Stamper::new(grant.shipper.epoch, *tail, *chain, *last_timestamp)
}

/// Why the epoch has ended. If both tasks have failed, the ACK task's error is the cause: the other could no longer send
/// to it. `ack_result` is `None` if it has not been awaited yet.
async fn cause(
    ack_result: Option<Result<(), Error>>,
    ack_handle: JoinHandle<Result<(), Error>>,
    ended: Result<(), Error>,
) -> Result<(), Error> {
    let ack_result = match ack_result {
        Some(ack_result) => ack_result,
        None => ack_handle.await.unwrap_or(Err(Error::task_failed())),
    };
    ack_result?;
    ended
}

impl<S: Source> EpochContext<'_, S> {
    async fn run(&mut self, start: EpochStart, was_replica: bool) -> Result<(), Error> {
        let position = start.position.clone();
        self.begin_freshness();
        let mut controls = self.parts.link.watch_controls();
        self.timestamps.set_max_skew(controls.borrow_and_update().max_clock_skew);
        let first = self.ship(vec![Body::EpochStart(start)]).await?;
        if let Some(record) = self.source.second_record() {
            self.ship(vec![record]).await?;
        }
        self.complete_when_committed(first).await?;
        match was_replica {
            true => self.promote(first).await?,
            false => self.attach(first, position).await?,
        }
        if self.configs.len() > 1 {
            // The change began before this epoch, or the one before did not finish it.
            self.change(self.configs.clone()).await?;
        }
        let mut view = self.parts.view.clone();
        let mut state = self.parts.shared.watch();
        let mut heartbeat = tokio::time::interval(HEARTBEAT);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        heartbeat.reset();
        let mut clocks = poll::interval(HEARTBEAT);
        loop {
            // Shipped frames stay in the window until the quorum has them. A full window stops reading (I14).
            let (room, has_space) = (self.own_log.has_room(), self.has_space());
            tokio::select! {
                item = self.intake.next(), if room && has_space => match item {
                    Ok(item) => {
                        // The server's own heartbeats come as often: they must not hold ours up.
                        if self.take_batch(item).await? {
                            heartbeat.reset();
                        }
                    }
                    Err(error) => self.stream_lost(error).await?,
                },
                opened = finished(&mut self.opening) => self.opened(opened?).await?,
                turn = self.own_log.turn() => self.on_own_log_change(turn?).await?,
                drained = finished(&mut self.draining) => self.drained(drained?).await?,
                Some(done) = self.tasks.join_next() => done.map_err(|_| Error::task_failed())??,
                Ok(()) = view.changed() => {
                    let view = view.borrow_and_update().clone();
                    self.follow_handover(view.as_ref());
                    self.follow_change(view).await?;
                }
                _ = heartbeat.tick(), if room => {
                    self.follow_handover(view.borrow().as_ref());
                    self.idle_heartbeat().await?;
                }
                () = self.parts.freshness.closings.asked(), if room => {
                    self.answer_closings().await?;
                    heartbeat.reset();
                }
                Ok(()) = controls.changed() => {
                    self.timestamps.set_max_skew(controls.borrow_and_update().max_clock_skew);
                }
                _ = clocks.tick() => self.report_clocks(),
                Ok(()) = state.changed() => self.follow_mode().await?,
                () = self.parts.catch_up.position_wanted() => {}
                () = tokio::time::sleep(space::CHECK_EVERY), if !has_space => {}
                () = tokio::time::sleep(POSITION_PERIOD), if self.reached.receiver_count() > 0 => {}
            }
            let last = self.last_shipped.filter(|_| room);
            if let Some(record) = last.and_then(|last| self.source.state_record(last.lsn)) {
                self.ship(vec![record]).await?;
            }
            self.publish_position();
        }
    }

    /// The store learns that this epoch is complete: later fences need not satisfy older quorum policies (I6).
    async fn complete_when_committed(&mut self, lsn: Lsn) -> Result<(), Error> {
        let committed = self.when_committed(lsn).await?;
        let (link, shipper) = (self.parts.link.clone(), self.grant.shipper);
        let shared = self.parts.shared.clone();
        self.tasks.spawn(async move {
            if committed.await.is_err() {
                return Ok(());
            }
            tracing::info!(epoch = %shipper.epoch, %lsn, "epoch start committed");
            persist(&shared, Topic::Completion, || link.epoch_complete(shipper, lsn)).await
        });
        Ok(())
    }
}
