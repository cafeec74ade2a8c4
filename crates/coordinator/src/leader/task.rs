//! The engine's task. It handles one event at a time, and executes each command before the next.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_node::cluster::{AckWhen, GrantId, MemberName};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::poll;
use plimsoll_node::wall_clock::Time;
use plimsoll_replication::report::{Ask, Controls, Knowledge, Reply};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::engine::{
    Asker, Command, Engine, Event, Finalizing, Member, Replacing, Settings, State, Switching,
    Wanted,
};
use crate::failover::Failover;
use crate::failover::policy::Policy;
use crate::observed::reports::Reports;
use crate::observed::snapshot::Snapshot;
use crate::store::{Document, DocumentStore, Error, Revision};

/// The queue of requests that wait for the store's fsync. Each agent has one at a time, and operators a few.
/// Further senders wait.
const INBOX: usize = 64;

/// How often the logs' reached points are stored. The coordinator does not notice a log that loses less than
/// this interval, but its shipper does.
const REACHED_EVERY: Duration = Duration::from_secs(1);

/// How often the source is checked, unless a report triggers a check earlier.
const CHECK_EVERY: Duration = Duration::from_millis(100);

const TOO_EARLY: &str = "cannot yet tell what would be lost: COMMITs returned a moment ago, or this coordinator has \
     been the leader for less than ten seconds and running members may not have connected yet. \
     Try again shortly; as long as COMMITs return, other members can reach the source";

/// The end of this leader's lease. Checked before each answer, in case the process was suspended.
#[derive(Debug, Clone)]
pub(crate) struct LeaseDeadline(pub watch::Receiver<Instant>);

impl LeaseDeadline {
    pub fn holds(&self) -> bool {
        Instant::now() < *self.0.borrow()
    }
}

/// The reports, shared between the connections that write them and their readers.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedReports {
    reports: Arc<Mutex<Reports>>,
    alert: Arc<Notify>,
}

impl SharedReports {
    /// Triggers a check: a report may show that the source has failed, or that a new one is writable.
    pub(crate) fn alert(&self) {
        self.alert.notify_one();
    }

    /// Never held across an await. A panic elsewhere leaves at worst an older report.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request to the engine, with the channel for its answer.
pub(crate) enum LeaderRequest {
    Agent {
        ask: Box<Ask>,
        answer: oneshot::Sender<Reply>,
    },
    Change {
        wanted: Wanted,
        answer: oneshot::Sender<Replacing>,
    },
    Timestamps {
        member: MemberName,
        with: MemberName,
        answer: oneshot::Sender<Replacing>,
    },
    Finalize {
        answer: oneshot::Sender<Finalizing>,
    },
    Control {
        change: Box<dyn FnOnce(&mut Controls) + Send>,
        answer: oneshot::Sender<()>,
    },
    /// `None` means the best candidate.
    Switch {
        to: Option<MemberName>,
        answer: oneshot::Sender<Switching>,
    },
}

/// The handle that connections and HTTP handlers use.
#[derive(Debug, Clone)]
pub(crate) struct CoreHandle {
    requests: mpsc::Sender<LeaderRequest>,
    snapshot: watch::Receiver<Arc<Snapshot>>,
}

impl CoreHandle {
    /// `None` when the coordinator is stopping.
    pub(crate) async fn ask(&self, ask: Ask) -> Option<Reply> {
        let (answer, answered) = oneshot::channel();
        let ask = Box::new(ask);
        self.requests.send(LeaderRequest::Agent { ask, answer }).await.ok()?;
        answered.await.ok()
    }

    /// `None` when the coordinator is stopping.
    pub(crate) async fn change(&self, wanted: Wanted) -> Option<Replacing> {
        let (answer, answered) = oneshot::channel();
        self.requests.send(LeaderRequest::Change { wanted, answer }).await.ok()?;
        answered.await.ok()
    }

    /// `None` when the coordinator is stopping.
    pub(crate) async fn replace_timestamps(
        &self,
        member: MemberName,
        with: MemberName,
    ) -> Option<Replacing> {
        let (answer, answered) = oneshot::channel();
        self.requests.send(LeaderRequest::Timestamps { member, with, answer }).await.ok()?;
        answered.await.ok()
    }

    /// `None` when the coordinator is stopping.
    pub(crate) async fn finalize(&self) -> Option<Finalizing> {
        let (answer, answered) = oneshot::channel();
        self.requests.send(LeaderRequest::Finalize { answer }).await.ok()?;
        answered.await.ok()
    }

    /// `None` when the coordinator is stopping.
    pub(crate) async fn switch(&self, to: Option<MemberName>) -> Option<Switching> {
        let (answer, answered) = oneshot::channel();
        self.requests.send(LeaderRequest::Switch { to, answer }).await.ok()?;
        answered.await.ok()
    }

    /// Changes the controls; durable on return. `None` when the coordinator is stopping.
    pub(crate) async fn control(
        &self,
        change: impl FnOnce(&mut Controls) + Send + 'static,
    ) -> Option<()> {
        let change = Box::new(change);
        let (answer, answered) = oneshot::channel();
        self.requests.send(LeaderRequest::Control { change, answer }).await.ok()?;
        answered.await.ok()
    }

    /// Changes with every view.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.snapshot.clone()
    }

    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        self.snapshot.borrow().clone()
    }
}

pub(crate) enum Answering {
    Agent(oneshot::Sender<Reply>),
    Replacer(oneshot::Sender<Replacing>),
    Finalizer(oneshot::Sender<Finalizing>),
    Switcher(oneshot::Sender<Switching>),
    Nobody,
}

/// The inputs of a term.
pub(crate) struct Parts<S> {
    pub store: S,
    pub reports: SharedReports,
    pub lease_deadline: LeaseDeadline,
    pub policy: Policy,
    /// The command to run when a new source is writable.
    pub on_promoted: Option<String>,
    /// What the store knew when this process last led.
    pub known: Option<Knowledge>,
    /// A new cluster starts in observe mode.
    pub observe: bool,
    /// Members are added with `plimsoll join`.
    pub joins: bool,
    /// The settings describe the cluster, so an empty store gets a new one.
    pub creates: bool,
    pub log_reader: Option<Member>,
}

/// Engine and store together.
pub(crate) struct Core<S> {
    pub(super) engine: Engine,
    joins: bool,
    controls: Controls,
    store: S,
    lease_deadline: LeaseDeadline,
    revision: Option<Revision>,
    pub(crate) reports: SharedReports,
    requests: mpsc::Receiver<LeaderRequest>,
    pub(crate) snapshot: watch::Sender<Arc<Snapshot>>,
    pub(crate) failover: Failover,
    /// The command to run when a new source is writable.
    pub(crate) on_promoted: Option<String>,
}

impl<S: DocumentStore> Core<S> {
    /// Loads or creates the cluster.
    pub(crate) async fn start(
        parts: Parts<S>,
        settings: &Settings,
    ) -> Result<(Core<S>, CoreHandle), Error> {
        let Parts {
            store,
            reports,
            lease_deadline,
            policy,
            on_promoted,
            known,
            observe,
            joins,
            creates,
            log_reader,
        } = parts;
        let (revision, document) = store.load_document().await?.unzip();
        let (stored, controls) = document.map(|found| (found.state, found.controls)).unzip();
        let controls = controls.unwrap_or(Controls {
            observe,
            never_protected: observe,
            ..Controls::default()
        });
        let lacks = match &stored {
            Some(stored) => known.and_then(|known| known.beyond(&stored.knowledge())),
            None => (known.is_some() || !creates).then(|| "everything".to_owned()),
        };
        lacks.map_or(Ok(()), |lacks| Err(Error::Older { lacks }))?;
        let mut settings = settings.clone();
        if let Some(stored) = stored.as_ref().filter(|_| !creates) {
            (settings.source, settings.ack) = (stored.source.clone(), stored.ack);
            settings.shared = true;
        }
        let fresh = wal::ClusterId::from_bytes(rand::random());
        let (mut engine, commands) = Engine::start(stored, &settings, fresh);
        engine.log_reader = log_reader;
        if joins {
            engine.outgrow(&settings);
        }
        for difference in engine.differences() {
            warn!(code = %Code::CONFIG_DIFFERS, %difference,
                "the configuration file differs from the cluster's stored configuration");
        }
        let snapshot = Arc::new(Snapshot::of(&engine, revision.unwrap_or(0)));
        let (snapshot, snapshot_receiver) = watch::channel(snapshot);
        let (sender, requests) = mpsc::channel(INBOX);
        let failover = Failover::new(policy, Instant::now());
        let mut core = Core {
            engine,
            joins,
            controls,
            store,
            lease_deadline,
            revision,
            reports,
            requests,
            snapshot,
            failover,
            on_promoted,
        };
        core.carry_out(commands, Answering::Nobody).await?;
        core.publish();
        let epoch = core.engine.state().epoch().map(wal::Epoch::get);
        info!(cluster = %core.engine.state().cluster, epoch, revision = core.revision, "ready");
        Ok((core, CoreHandle { requests: sender, snapshot: snapshot_receiver }))
    }

    /// Runs until `stop`, or until the store fails. Nothing may be answered after that.
    pub(crate) async fn run(mut self, stop: CancellationToken) -> Result<(), Error> {
        let mut reached = poll::interval(REACHED_EVERY);
        let mut check = poll::interval(CHECK_EVERY);
        let alert = self.reports.alert.clone();
        loop {
            let request = tokio::select! {
                () = stop.cancelled() => return Ok(()),
                request = self.requests.recv() => request,
                _ = reached.tick() => {
                    self.note_reached().await?;
                    continue;
                }
                _ = check.tick() => {
                    self.watch().await?;
                    self.grow().await?;
                    continue;
                }
                () = alert.notified() => {
                    self.watch().await?;
                    continue;
                }
            };
            match request {
                None => return Ok(()),
                // The agent has given up and will ask again, so executing this request is useless at best.
                Some(LeaderRequest::Agent { answer, .. }) if answer.is_closed() => {}
                Some(LeaderRequest::Agent { ask, answer }) => self.agent(*ask, answer).await?,
                Some(LeaderRequest::Change { wanted: Wanted::Forced { .. }, answer })
                    if self.too_early() =>
                {
                    // The operator may have stopped waiting.
                    let _ = answer
                        .send(Replacing::Refused(Coded::new(Code::CHANGE_REFUSED, TOO_EARLY)));
                }
                Some(LeaderRequest::Change { wanted, answer }) => {
                    let applied = self.engine.state().ack == AckWhen::Applied;
                    let granted = self.engine.state().granted.as_ref();
                    let begins = granted.is_none_or(|granted| !granted.complete);
                    let ready = match &wanted {
                        Wanted::Forced { .. } => self.reports.lock().here(Instant::now()),
                        // No shipper runs, so a lagging member cannot catch up before an epoch begins.
                        Wanted::Degraded { .. } if begins => {
                            self.reports.lock().here(Instant::now())
                        }
                        _ => self.reports.lock().ready(applied, Instant::now()),
                    };
                    let event = Event::AsksChange { asker: Asker(0), wanted, ready };
                    self.handle(event, Answering::Replacer(answer)).await?;
                }
                Some(LeaderRequest::Timestamps { member, with, answer }) => {
                    let event = Event::AsksTimestamps { asker: Asker(0), member, with };
                    self.handle(event, Answering::Replacer(answer)).await?;
                }
                Some(LeaderRequest::Finalize { answer }) => {
                    let event = Event::AsksFinalize { asker: Asker(0) };
                    self.handle(event, Answering::Finalizer(answer)).await?;
                }
                Some(LeaderRequest::Control { change, answer }) => {
                    let mut controls = self.controls.clone();
                    change(&mut controls);
                    self.set_controls(controls).await?;
                    let _ = answer.send(());
                }
                Some(LeaderRequest::Switch { to, answer }) => self.switch(to, answer).await?,
            }
        }
    }

    /// Makes repaired and joined members voters, and strengthens the cluster with them.
    async fn grow(&mut self) -> Result<(), Error> {
        let applied = self.engine.state().ack == AckWhen::Applied;
        let commands = {
            let reports = self.reports.lock();
            let ready = reports.ready(applied, Instant::now());
            let auto_repairs = |member: &MemberName| {
                !self.controls.paused
                    && reports.member(member).is_some_and(|one| one.report.auto_repair)
            };
            let readmitting = self.engine.readmit(&ready, auto_repairs);
            if readmitting.is_empty() && self.joins {
                self.engine.grow(&ready)
            } else {
                readmitting
            }
        };
        self.carry_out(commands, Answering::Nobody).await
    }

    /// Whether running members may not have registered yet, or COMMITs are still being acknowledged.
    fn too_early(&self) -> bool {
        let now = Instant::now();
        !self.failover.agents_had_time_to_register(now) || self.reports.lock().commits(now)
    }

    async fn agent(&mut self, ask: Ask, answer: oneshot::Sender<Reply>) -> Result<(), Error> {
        let asker = Asker(0);
        let event = match ask {
            Ask::Register(registration) => Event::Registers { asker, registration },
            Ask::Grant { member, incarnation } => {
                // The new shipper must get every point that was ever reported (I16).
                self.note_reached().await?;
                let fresh = GrantId(rand::random());
                Event::AsksGrant { asker, member, incarnation, fresh }
            }
            Ask::EpochComplete { shipper, lsn } => Event::EpochComplete { asker, shipper, lsn },
            Ask::ConfigCommitted { shipper, generation } => {
                Event::ConfigCommitted { asker, shipper, generation }
            }
            Ask::Consumer(ask) => Event::AsksConsumer { asker, ask, now: Time::now().micros() },
            Ask::HandedOver { shipper, why_not } => {
                // The successor must get every point that was ever reported (I16).
                self.note_reached().await?;
                if let Some(why) = &why_not {
                    self.note_canceled(why);
                }
                Event::HandedOver { asker, shipper, why_not }
            }
        };
        self.handle(event, Answering::Agent(answer)).await
    }

    async fn note_reached(&mut self) -> Result<(), Error> {
        let (points, shortened, shipper) = {
            let reports = self.reports.lock();
            (reports.reached(), reports.shortened(), reports.shipper())
        };
        if let Some((member, shipper)) = shipper {
            self.handle(Event::Follows(member, shipper), Answering::Nobody).await?;
        }
        self.handle(Event::Shortened(shortened), Answering::Nobody).await?;
        self.handle(Event::Reached(points), Answering::Nobody).await
    }

    pub(crate) async fn handle(&mut self, event: Event, answering: Answering) -> Result<(), Error> {
        let commands = self.engine.handle(event);
        self.carry_out(commands, answering).await
    }

    /// Executes the commands in order and stops at the first failure, so no answer reveals state that is not
    /// durable.
    pub(super) async fn carry_out(
        &mut self,
        commands: Vec<Command>,
        mut answering: Answering,
    ) -> Result<(), Error> {
        for command in commands {
            self.check_lease()?;
            match command {
                Command::Save(state) => self.save(*state).await?,
                Command::Publish => self.publish(),
                Command::Answer(_, reply) => {
                    note(&reply);
                    if let Answering::Agent(to) =
                        std::mem::replace(&mut answering, Answering::Nobody)
                    {
                        // The agent's connection may have ended.
                        let _ = to.send(reply);
                    }
                }
                Command::Replacing(_, outcome) => {
                    info!(
                        ?outcome,
                        "a change of members, quorum policy or timestamp servers was requested"
                    );
                    if let Answering::Replacer(to) =
                        std::mem::replace(&mut answering, Answering::Nobody)
                    {
                        // The operator may have stopped waiting.
                        let _ = to.send(outcome);
                    }
                }
                Command::Switching(_, outcome) => {
                    info!(?outcome, "a change of source was requested");
                    if let Answering::Switcher(to) =
                        std::mem::replace(&mut answering, Answering::Nobody)
                    {
                        // The operator may have stopped waiting.
                        let _ = to.send(outcome);
                    }
                }
                Command::Finalizing(_, outcome) => {
                    info!(?outcome, "a log format upgrade was requested");
                    if let Answering::Finalizer(to) =
                        std::mem::replace(&mut answering, Answering::Nobody)
                    {
                        // The operator may have stopped waiting.
                        let _ = to.send(outcome);
                    }
                }
            }
        }
        Ok(())
    }

    async fn save(&mut self, state: State) -> Result<(), Error> {
        let document = Document { state, controls: self.controls.clone() };
        self.revision = Some(self.store.save_document(self.revision, &document).await?);
        Ok(())
    }

    /// Stores changed controls, then publishes them.
    pub(crate) async fn set_controls(&mut self, controls: Controls) -> Result<(), Error> {
        if controls != self.controls {
            let Controls { observe, paused, unprotected, .. } = &controls;
            let before = &self.controls;
            if (observe, paused, unprotected)
                != (&before.observe, &before.paused, &before.unprotected)
            {
                info!(observe, paused, ?unprotected, "protection mode or failover pause changed");
            }
            self.check_lease()?;
            self.controls = controls;
            self.save(self.engine.state().clone()).await?;
            self.publish();
        }
        Ok(())
    }

    /// Fails if the lease has expired, as it may have while the process was suspended.
    pub(crate) fn check_lease(&self) -> Result<(), Error> {
        if self.lease_deadline.holds() { Ok(()) } else { Err(Error::Deposed) }
    }

    pub(crate) fn publish(&self) {
        let revision = self.revision.unwrap_or(0);
        let controls = self.controls.clone();
        self.snapshot
            .send_replace(Arc::new(Snapshot { controls, ..Snapshot::of(&self.engine, revision) }));
    }
}

fn note(reply: &Reply) {
    match reply {
        Reply::Granted(grant) => info!(
            epoch = grant.shipper.epoch.get(),
            commit = grant.commit.len(),
            fence = grant.fence.len(),
            "epoch granted"
        ),
        Reply::Fenced => info!("told a shipper that it is fenced"),
        Reply::Refused { code, reason } => info!(%code, %reason, "refused"),
        Reply::Registered { .. } | Reply::Noted | Reply::Consumers(_) => {}
    }
}
