//! A reign: the tail's transactions stamped, logged and shipped, until something ends it.
//!
//! Three kinds of tasks: this one (tail, stamp, hand to log and window), the counter (reports, commit
//! point, ACKs), and one sender a member. Facts flow back as channels: the commit point as a watch,
//! the end of any of them as the end of the reign.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_mysql::server::Session;
use plimsoll_mysql::tail::Tailed;
use plimsoll_node::cluster::{
    ErrorClass, Grant, LogFormat, MemberAddress, QuorumConfig, Voter, causes,
};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::log::Standing;
use plimsoll_replication::quorum::Tracker;
use plimsoll_replication::ship::sender::{PeerEvent, SenderContext};
use plimsoll_replication::ship::{OwnLog, Turn, Window};
use plimsoll_replication::stamp::{self, Stamped, Stamper};
use plimsoll_replication::timestamp::TimestampClient;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet, spawn_blocking};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use wal::{Body, Codec, EpochStart, Lsn, Timestamp};

use super::senders::Senders;
use super::timestamps;
use crate::mysql::capture::attach::{Opening, open_tail, opened};
use crate::mysql::capture::read_ahead::Intake;
use crate::mysql::capture::reader::{From, Reader};
use crate::mysql::semi_sync::guard::Guard;
use crate::source::acknowledge::{Counter, FromStamper};
use crate::source::drain::{Draining, drained};
use crate::source::enable_writes;
use crate::source::retry::persist;
use crate::state::shared::{Shield, Topic};
use crate::{Error, Parts};

/// Frames shipped and not yet seen by the counter.
const SHIPPED_QUEUE: usize = 1024;

/// Reports not yet counted, of all members.
const REPORT_QUEUE: usize = 256;

/// An idle source writes a heartbeat as often: it shows that a commit still finds its quorum.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// Transactions that are stamped together: they were waiting already (I1, I11).
const BATCH_BYTES: usize = 1 << 20;
const BATCH_COUNT: usize = 1024;

/// While the server waits to be opened, how often is looked how far the tail has been read.
const LOOK: Duration = Duration::from_millis(5);

/// What a reign begins with.
pub(crate) struct Begun {
    pub grant: Grant,
    pub standing: Standing,
    pub start: EpochStart,
    pub reader: Reader,
    pub from: From,
    /// The server was a replica, and may lack some of the log.
    pub ascends: bool,
}

/// Sessions to the server, as in [`crate::source::role::Sessions`].
type Sessions = (Option<Session>, Option<Guard>);

/// Runs the reign; gives the sessions back, for the next one.
pub(crate) async fn run(
    parts: &Parts,
    timestamps: &TimestampClient,
    begun: Begun,
    (control, guard): Sessions,
    stop: &CancellationToken,
) -> (Sessions, Result<(), Error>) {
    let term = stop.child_token();
    let Begun { grant, standing, start, reader, from, ascends } = begun;
    let me = Voter { member: parts.config.name.clone(), incarnation: parts.log.incarnation() };
    let first = Lsn::after(standing.tail.map(|tail| tail.lsn));
    let tracker = Tracker::new(grant.commit.clone(), first, me.member.clone(), grant.ack);
    let (counter, commit) = Counter::new(parts, grant.shipper, me, tracker, !ascends);
    let (to_counter, from_stamper) = mpsc::channel(SHIPPED_QUEUE);
    let (events, heard) = mpsc::channel(REPORT_QUEUE);
    let window = Arc::new(Window::new(standing.epochs.clone()));
    let mut counting =
        tokio::spawn(counter.run(from_stamper, heard, parts.log.progress(), term.clone()));
    let guarding = guard.map(|guard| {
        let server = reader.server.connection.clone();
        tokio::spawn(guard.run(server, parts.shared.clone(), term.clone()))
    });
    let grant = Arc::new(grant);
    let context = shared_by_senders(parts, (&grant, &window), commit.clone(), events);
    let others: Vec<MemberAddress> =
        grant.members.iter().filter(|one| one.member != parts.config.name).cloned().collect();
    let own_log = OwnLog::new(context.clone(), &others);
    let mut senders = Senders::new(context, &term);
    senders.send_to(&others);
    let mut reign = Reign {
        parts,
        timestamps,
        grant: &grant,
        term: term.clone(),
        stamper: Some(stamper(&grant, &standing)),
        window,
        own_log,
        senders: &mut senders,
        to_counter,
        before: standing.tail,
        reader,
        from,
        whole: None,
        control,
        intake: Intake::default(),
        opening: None,
        draining: None,
        closing: false,
        format_description: start.format_description.clone(),
        configs: grant.commit.clone(),
        reached: watch::Sender::new(None),
        duties: JoinSet::new(),
    };
    let mut counted = None;
    let ended = tokio::select! {
        ended = reign.run(start, ascends) => ended,
        done = &mut counting => {
            counted = Some(done.unwrap_or(Err(Error::RoleTask)));
            Ok(())
        }
        () = stop.cancelled() => Ok(()),
    };
    term.cancel();
    let control = reign.give_back().await;
    drop(reign);
    let ended = cause(counted, counting, ended).await;
    senders.ended().await;
    let guard = match guarding {
        Some(guarding) => guarding.await.ok(),
        None => None,
    };
    ((control, guard), ended)
}

fn shared_by_senders(
    parts: &Parts,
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

/// What ended the reign. A counter that ends leaves the stamper nobody to tell: where both have an
/// error, the counter's is the cause. `counted` is its end, where that has been seen already.
async fn cause(
    counted: Option<Result<(), Error>>,
    counting: JoinHandle<Result<(), Error>>,
    ended: Result<(), Error>,
) -> Result<(), Error> {
    let counted = match counted {
        Some(counted) => counted,
        None => counting.await.unwrap_or(Err(Error::RoleTask)),
    };
    counted.and(ended)
}

pub(super) struct Reign<'a> {
    pub parts: &'a Parts,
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
}

impl Reign<'_> {
    async fn run(&mut self, start: EpochStart, ascends: bool) -> Result<(), Error> {
        let position = start.position.clone();
        self.parts.shared.let_go().file =
            crate::mysql::semi_sync::rollover::CurrentFile::new(&position.file);
        self.begin_freshness();
        let first = self.ship(vec![Body::EpochStart(start)]).await?;
        self.complete_when_committed(first).await?;
        match ascends {
            true => self.ascend(first).await?,
            false => self.attach(first, position).await?,
        }
        if self.configs.len() > 1 {
            // The change began before this reign, or the one before did not finish it.
            self.change(self.configs.clone()).await?;
        }
        let mut view = self.parts.view.clone();
        let mut state = self.parts.shared.watch();
        let mut heartbeat = tokio::time::interval(HEARTBEAT);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        heartbeat.reset();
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
                    Err(error) => self.tail_lost(error.into()).await?,
                },
                opened = opened(&mut self.opening) => self.opened(opened?).await?,
                turn = self.own_log.turn() => self.own_log_turned(turn?).await?,
                drained = drained(&mut self.draining) => self.drained(drained?).await?,
                Some(done) = self.duties.join_next() => done.unwrap_or(Err(Error::RoleTask))?,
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
                Ok(()) = state.changed() => self.follow_mode().await?,
                () = self.parts.catch_up.position_wanted() => {}
                () = tokio::time::sleep(LOOK), if self.reached.receiver_count() > 0 => {}
            }
            self.tell_opener();
        }
    }

    /// Stamps and ships `first` and whatever else has arrived already, as one run; says whether there
    /// was anything to ship.
    pub(super) async fn take_batch(&mut self, first: Tailed) -> Result<bool, Error> {
        let mut bodies = Vec::new();
        let (mut bytes, mut next) = (0, Some(first));
        while let Some(tailed) = next.take() {
            match tailed {
                Tailed::Transaction(transaction, _) => {
                    bytes += transaction.events.len();
                    self.from = From::behind(&transaction);
                    bodies.push(Body::Transaction(transaction));
                }
                Tailed::Piece(events) => {
                    bytes += events.len();
                    let before = self.before.map_or(Lsn::FIRST, |point| point.lsn);
                    self.whole.get_or_insert(before.plus(bodies.len() as u64));
                    bodies.push(Body::Chunk(events));
                }
                Tailed::Pieced(transaction, _) => {
                    bytes += transaction.events.len();
                    self.from = From::behind(&transaction);
                    self.whole = None;
                    bodies.push(Body::ChunkEnd(transaction));
                }
                Tailed::FormatDescription { position, event } => {
                    self.from.pass_header(&position, &event);
                    bodies.push(Body::FormatDescription { position, event });
                }
                Tailed::Rotated(next) => self.reads_file(&next.file),
                Tailed::Heartbeat { .. } => {}
            }
            if bytes < BATCH_BYTES && bodies.len() < BATCH_COUNT {
                next = self.intake.try_next();
            }
        }
        if bodies.is_empty() {
            return Ok(false);
        }
        let last = self.ship(bodies).await?;
        self.parts.shared.let_go().received = Some((Instant::now(), last));
        Ok(true)
    }

    /// Tells the guard which binlog file is read, and warns before its number rolls over.
    fn reads_file(&self, file: &str) {
        self.parts.shared.let_go().file.rotate(file, self.reader.acknowledges);
        if let Some(rotations_left) = crate::mysql::semi_sync::rollover::rotations_left(file) {
            tracing::warn!(code = %Code::ROLLOVER_NEAR, file, rotations_left,
                "semi-sync will stop waiting when the binlog file number gains a digit");
        }
    }

    /// Stamps `bodies` and hands them to the log and to every member; gives the last one's number.
    pub(super) async fn ship(&mut self, bodies: Vec<Body>) -> Result<Lsn, Error> {
        let timestamps = self.close(bodies.len()).await?;
        // Before they can be acknowledged: routers are sent their GTIDs at that moment.
        self.parts.freshness.names.add(timestamps::named(&bodies, &timestamps, self.before));
        let mut last = self.before.map_or(Lsn::FIRST, |point| point.lsn);
        for Stamped { frame, shipped } in self.stamp(bodies, timestamps).await? {
            last = shipped.last;
            self.tell(FromStamper::Shipped(shipped)).await?;
            let before = self.before.replace(frame.last());
            self.window.push(frame.clone());
            let turn = self.own_log.take(before, frame).await?;
            self.own_log_turned(turn).await?;
        }
        Ok(last)
    }

    /// The cluster goes on without this member's log, as without any other's.
    async fn own_log_turned(&mut self, turn: Turn) -> Result<(), Error> {
        let shared = &self.parts.shared;
        match turn {
            Turn::Same => {}
            Turn::Aside(why) => {
                let text = format!("this member's own log does not count for now: {why}");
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

    pub(super) async fn tell(&self, told: FromStamper) -> Result<(), Error> {
        // The counter ends only with an error of its own, which `run` reports.
        self.to_counter.send(told).await.map_err(|_| Error::RoleTask)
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
            persist(&shared, Topic::Completion, || link.epoch_complete(shipper, lsn)).await
        });
        Ok(())
    }

    /// A lost connection to the same server process is made anew, where the log ends.
    async fn tail_lost(&mut self, error: Error) -> Result<(), Error> {
        self.intake.detach();
        self.parts.shared.suspect();
        self.parts.shared.protect(|shield| shield.attached = false);
        if error.class() == ErrorClass::Fatal {
            return Err(error);
        }
        tracing::warn!(code = %error.code(), error = causes(&error), "the tail was lost");
        self.reconnect().await
    }

    /// After `plimsoll protect on|off`: reconnects as a semi-synchronous or an ordinary replica.
    async fn follow_mode(&mut self) -> Result<(), Error> {
        let connected = self.opening.is_none() && self.draining.is_none();
        if !connected || self.reader.acknowledges == self.parts.shared.now().acknowledges {
            return Ok(());
        }
        self.intake.detach();
        self.parts.shared.protect(|shield| shield.attached = false);
        self.tell(FromStamper::Disconnected).await?;
        self.reconnect().await
    }

    async fn reconnect(&mut self) -> Result<(), Error> {
        // The pieces of a transaction whose end is still to come are applied nowhere, so with
        // `ack = "applied"` never released; the dump begins in front of them anyway.
        let last = self.before.map_or(Lsn::FIRST, |point| point.lsn);
        let whole = self.whole.take().unwrap_or(last);
        self.open_when_released(whole).await
    }

    /// Connects as the semi-synchronous replica, once everything up to `lsn` is released: the server
    /// takes the position that is asked for as our ACK (I3).
    pub(super) async fn open_when_released(&mut self, lsn: Lsn) -> Result<(), Error> {
        self.reader.acknowledges = self.parts.shared.now().acknowledges;
        let (done, released) = oneshot::channel();
        self.tell(FromStamper::WhenReleased(lsn, done)).await?;
        #[cfg(feature = "sim")]
        if self.reader.simulated.is_some() {
            let (mut reader, from) = (self.reader.clone(), self.from.clone());
            self.opening = Some(tokio::spawn(async move {
                let told = released.await.map_err(|_| Error::RoleTask);
                let opened = async { told.map(|()| reader.open(&from))?.await };
                (None, opened.await)
            }));
            return Ok(());
        }
        let control = self.control.take().ok_or(Error::RoleTask)?;
        let (reader, from, term) = (self.reader.clone(), self.from.clone(), self.term.clone());
        let opening = open_tail(control, reader, from, released, term);
        self.opening = Some(tokio::spawn(async move {
            let (control, opened) = opening.await;
            (Some(control), opened)
        }));
        Ok(())
    }

    async fn opened(&mut self, (control, opened): Opening) -> Result<(), Error> {
        self.opening = None;
        self.control = control;
        let (tail, ack) = opened?;
        tracing::info!(position = %tail.position(), "tailing");
        self.reads_file(&tail.position().file);
        self.intake.attach(tail);
        if self.reader.acknowledges {
            self.parts.shared.protect(Shield::attach);
            self.tell(FromStamper::Connection(ack)).await?;
        }
        self.follow_mode().await
    }

    /// The session, for the next reign. `term` is cancelled: a task that holds it returns it.
    async fn give_back(&mut self) -> Option<Session> {
        if let Some(draining) = self.draining.take() {
            draining.abort();
        }
        match self.opening.take() {
            Some(opening) => opening.await.ok().and_then(|(control, _)| control),
            None => self.control.take(),
        }
    }

    /// Tells the opener how far the tail has been read, and which record that is.
    fn tell_opener(&self) {
        let Some(tail) = self.intake.in_step() else { return };
        if self.reached.receiver_count() > 0 {
            let last = self.before.map_or(Lsn::FIRST, |point| point.lsn);
            self.reached.send_replace(Some((tail.position().clone(), last)));
        }
    }
}
