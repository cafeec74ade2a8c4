//! An epoch: the tail's transactions stamped, logged and shipped, until something ends it.
//!
//! Three kinds of tasks: this one (tail, stamp, hand to log and window), the counter (reports, commit
//! point, ACKs), and one sender a member. Facts flow back as channels: the commit point as a watch,
//! the end of any of them as the end of the epoch.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::{Grant, MemberAddress, Voter};
use plimsoll_node::poll;
use plimsoll_replication::log::Standing;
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
use crate::error::{Error, Failure};
use crate::source::SourceParts;
use crate::source::acknowledge::Counter;
use crate::source::interface::{Resumed, Source};
use crate::source::retry::persist;
use crate::state::Topic;

/// Frames shipped and not yet seen by the counter.
const SHIPPED_QUEUE: usize = 1024;

/// Reports not yet counted, of all members.
const REPORT_QUEUE: usize = 256;

/// An idle source writes a heartbeat as often: it shows that a commit still finds its quorum.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// How often the stream's position is published while a task waits for it.
const LOOK: Duration = Duration::from_millis(5);

/// What an epoch begins with.
pub(crate) struct Begun {
    pub grant: Grant,
    pub standing: Standing,
    pub resumed: Resumed,
}

/// Runs the epoch until `term` is cancelled or something fails. Cancels `term` then.
pub(crate) async fn run(
    parts: &SourceParts,
    source: &mut impl Source,
    timestamps: &Arc<TimestampClient>,
    Begun { grant, standing, resumed: Resumed { start, ascends } }: Begun,
    term: CancellationToken,
) -> Result<(), Failure> {
    let me = Voter { member: parts.config.name.clone(), incarnation: parts.log.incarnation() };
    let first = Lsn::after(standing.tail.map(|tail| tail.lsn));
    let tracker = Tracker::new(grant.commit.clone(), first, me.member.clone(), grant.ack);
    let (counter, commit) = Counter::new(parts, grant.shipper, me, tracker, !ascends);
    let (to_counter, from_stamper) = mpsc::channel(SHIPPED_QUEUE);
    let (events, heard) = mpsc::channel(REPORT_QUEUE);
    let window = Arc::new(Window::new(standing.epochs.clone()));
    let mut counting =
        tokio::spawn(counter.run(from_stamper, heard, parts.log.clone(), term.clone()));
    let grant = Arc::new(grant);
    let context = shared_by_senders(parts, (&grant, &window), commit.clone(), events);
    let others: Vec<MemberAddress> =
        grant.members.iter().filter(|one| one.member != parts.config.name).cloned().collect();
    let own_log = OwnLog::new(context.clone(), &others);
    let mut senders = Senders::new(context, &term);
    senders.send_to(&others);
    let own = (parts.config.name.clone(), parts.timekeeping.server.clone());
    let (epoch, adopted) = (grant.shipper.epoch, standing.last_timestamp);
    let mut running = EpochContext {
        parts,
        timestamps: Reservation::new(timestamps.clone(), own, epoch, adopted),
        grant: &grant,
        term: term.clone(),
        stamper: Some(stamper(&grant, &standing)),
        window,
        own_log,
        senders: &mut senders,
        to_counter,
        before: standing.tail,
        source,
        whole: None,
        intake: Intake::default(),
        opening: None,
        draining: None,
        closing: false,
        configs: grant.commit.clone(),
        reached: watch::Sender::new(None),
        duties: JoinSet::new(),
    };
    let mut counted = None;
    let ended = tokio::select! {
        ended = running.run(start, ascends) => ended,
        done = &mut counting => {
            counted = Some(done.unwrap_or(Err(Error::RoleTask)));
            Ok(())
        }
        () = term.cancelled() => Ok(()),
    };
    term.cancel();
    running.end_tasks().await;
    drop(running);
    let ended = cause(counted, counting, ended).await;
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

/// Goes on behind the adopted log.
fn stamper(grant: &Grant, standing: &Standing) -> Stamper {
    let Standing { tail, chain, last_timestamp, .. } = standing;
    Stamper::new(grant.shipper.epoch, *tail, *chain, *last_timestamp)
}

/// What ended the epoch. A counter that ends leaves the stamper nobody to tell: where both have an
/// error, the counter's is the cause. `counted` is its end, where that has been seen already.
async fn cause(
    counted: Option<Result<(), Error>>,
    counting: JoinHandle<Result<(), Error>>,
    ended: Result<(), Failure>,
) -> Result<(), Failure> {
    let counted = match counted {
        Some(counted) => counted,
        None => counting.await.unwrap_or(Err(Error::RoleTask)),
    };
    counted?;
    ended
}

impl<S: Source> EpochContext<'_, S> {
    async fn run(&mut self, start: EpochStart, ascends: bool) -> Result<(), Failure> {
        let position = start.position.clone();
        self.begin_freshness();
        let mut controls = self.parts.link.watch_controls();
        self.timestamps.set_max_skew(controls.borrow_and_update().max_clock_skew);
        let first = self.ship(vec![Body::EpochStart(start)]).await?;
        if let Some(record) = self.source.second_record() {
            self.ship(vec![record]).await?;
        }
        self.complete_when_committed(first).await?;
        match ascends {
            true => self.ascend(first).await?,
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
            // Behind that the server waits: what is shipped is kept until the quorum has it (I14).
            let room = self.own_log.has_room();
            tokio::select! {
                tailed = self.intake.next(), if room => match tailed {
                    Ok(tailed) => {
                        // The server's own heartbeats come as often: they must not hold ours up.
                        if self.take_batch(tailed).await? {
                            heartbeat.reset();
                        }
                    }
                    Err(error) => self.tail_lost(error).await?,
                },
                opened = finished(&mut self.opening) => self.opened(opened?).await?,
                turn = self.own_log.turn() => self.own_log_turned(turn?).await?,
                drained = finished(&mut self.draining) => self.drained(drained?).await?,
                Some(done) = self.duties.join_next() => done.map_err(|_| Error::RoleTask)??,
                Ok(()) = view.changed() => {
                    let view = view.borrow_and_update().clone();
                    self.follow_handover(view.as_ref());
                    self.follow_change(view).await?;
                }
                _ = heartbeat.tick(), if room => {
                    self.follow_handover(view.borrow().as_ref());
                    self.heartbeat().await?;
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
                () = tokio::time::sleep(LOOK), if self.reached.receiver_count() > 0 => {}
            }
            let last = self.before.filter(|_| room);
            if let Some(record) = last.and_then(|last| self.source.state_record(last.lsn)) {
                self.ship(vec![record]).await?;
            }
            self.tell_opener();
        }
    }

    /// The store learns that this epoch is complete: later fences need not satisfy older rules (I6).
    async fn complete_when_committed(&mut self, lsn: Lsn) -> Result<(), Error> {
        let committed = self.when_committed(lsn).await?;
        let (link, shipper) = (self.parts.link.clone(), self.grant.shipper);
        let shared = self.parts.shared.clone();
        self.duties.spawn(async move {
            if committed.await.is_err() {
                return Ok(());
            }
            tracing::info!(epoch = %shipper.epoch, %lsn, "epoch start committed");
            Ok(persist(&shared, Topic::Completion, || link.epoch_complete(shipper, lsn)).await?)
        });
        Ok(())
    }
}
