//! The connection to a coordinator, which reconnects indefinitely.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::Shipper;
use plimsoll_node::explain::Code;
use plimsoll_node::poll;
use plimsoll_node::wire::{self, Identity};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::handle::{Asking, Handle, LinkState};
use super::knowledge::Knowledge;
use super::message::{
    ANSWER, Answer, Ask, KNOWN, MemberRole, REPORT, REQUEST, Registration, Reply, Request, VIEW,
    View,
};
use super::{Controls, CoordinatorList, REDIRECT, Report, Route, ViewMessage};

/// The coordinator pushes a view each second, and counts as gone after this much silence.
const SILENCE: Duration = Duration::from_secs(5);
/// The minimum interval between reports. 50 a second are enough for routing, and cheap for the coordinator.
const REPORT_EVERY_AT_MOST: Duration = Duration::from_millis(20);
/// The maximum interval between reports, which also serve as the member's heartbeat.
const REPORT_EVERY_AT_LEAST: Duration = Duration::from_millis(200);
/// Pauses between attempts, each at the next coordinator of the list.
const PAUSE_AT_LEAST: Duration = Duration::from_millis(50);
/// A coordinator that is back is found within this.
const PAUSE_AT_MOST: Duration = Duration::from_secs(2);
/// The pause after a round in which coordinators answered but none was the leader, as during an election.
const ELECTION_PAUSE: Duration = Duration::from_millis(300);
/// The link is congested when this many reports are unconfirmed, the oldest for this long.
const CONGESTED: (u64, Duration) = (12, Duration::from_secs(3));
/// More than are sent in that time.
const UNCONFIRMED_MAX: u64 = 256;
/// A shipper sends one request at a time. A longer queue would only move the wait from the caller to here.
const ASKS: usize = 8;

/// The link of one agent.
#[derive(Debug)]
pub struct CoordinatorLink {
    coordinators: CoordinatorList,
    identity: Identity,
    asks: mpsc::Receiver<Asking>,
    report: watch::Receiver<Report>,
    registration: watch::Receiver<Registration>,
    view: watch::Sender<Option<View>>,
    controls: watch::Sender<Controls>,
    /// The last view that an earlier process of this agent received.
    remembered: Option<View>,
    remembered_controls: Controls,
    /// This agent's last grant, which counts as promised.
    granted: Option<Shipper>,
    /// Whether this process has sent a report to any coordinator.
    has_reported: bool,
    state: watch::Sender<LinkState>,
}

/// Why a session is over.
enum End {
    Stopped,
    Lost(String),
    Refused(Code, String),
}

impl CoordinatorLink {
    /// The link, the handle to it, and the newest view (`None` before the first; the last one stays
    /// while no coordinator is there). `coordinators` are `host:port`, tried in turn.
    pub fn new(
        coordinators: Vec<String>,
        identity: Identity,
        registration: Registration,
    ) -> (CoordinatorLink, Handle, watch::Receiver<Option<View>>) {
        let member = registration.member.clone();
        let (ask_sender, asks) = mpsc::channel(ASKS);
        let role =
            if registration.server.is_some() { MemberRole::Replica } else { MemberRole::Witness };
        let version = Some(env!("CARGO_PKG_VERSION").to_owned());
        let (report_sender, report) = watch::channel(Report { version, ..Report::starting(role) });
        let (registration_sender, registration) = watch::channel(registration);
        let (view, view_receiver) = watch::channel(None);
        let (state, state_receiver) = watch::channel(LinkState::Connecting { why: String::new() });
        let (controls, controls_receiver) = watch::channel(Controls::default());
        let handle = Handle {
            member,
            coordinators: coordinators.as_slice().into(),
            asks: ask_sender,
            report: report_sender,
            registration: registration_sender,
            controls: controls_receiver,
            state: state_receiver,
        };
        let link = CoordinatorLink {
            coordinators: CoordinatorList::new(coordinators),
            identity,
            asks,
            report,
            registration,
            view,
            controls,
            remembered: None,
            remembered_controls: Controls::default(),
            granted: None,
            has_reported: false,
            state,
        };
        (link, handle, view_receiver)
    }

    /// As [`CoordinatorLink::new`], running in a task of its own that ends with the last handle.
    pub fn start(
        coordinators: Vec<String>,
        identity: Identity,
        registration: Registration,
    ) -> (Handle, watch::Receiver<Option<View>>) {
        let (link, handle, view) = CoordinatorLink::new(coordinators, identity, registration);
        // Not joined: it holds nothing that has to be closed in order, and ends with its handles.
        tokio::spawn(link.run(CancellationToken::new()));
        (handle, view)
    }

    /// Sets the view to send if a store must be rebuilt before any coordinator has sent one.
    pub fn remember(&mut self, view: Option<View>) {
        self.remembered = view;
    }

    /// As [`CoordinatorLink::remember`].
    pub fn remember_controls(&mut self, controls: Controls) {
        self.remembered_controls = controls;
    }

    /// As [`CoordinatorLink::run`], once the agent has registered its log: a coordinator of another cluster refuses
    /// it then, before any view has come.
    pub async fn run_with_log(mut self, stop: CancellationToken) {
        let opened = self.registration.wait_for(|registration| registration.log.is_some());
        // `None` means stopped. An error means that all handles were dropped.
        let opened = stop.run_until_cancelled(opened).await.is_some_and(|opened| opened.is_ok());
        if opened {
            self.run(stop).await;
        }
    }

    /// Connects, registers and reconnects, until `stop` or until the last handle is dropped.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut backoff = Backoff::new(PAUSE_AT_LEAST, PAUSE_AT_MOST);
        let mut failures = 0usize;
        let mut standing_by = false;
        let mut previous = None;
        while let Some(route) = self.coordinators.next_route() {
            let address = &route.address;
            let end = tokio::select! {
                () = stop.cancelled() => End::Stopped,
                end = Box::pin(self.session(&route, &mut previous)) => end,
            };
            let all = self.coordinators.count();
            let was_registered = matches!(*self.state.borrow(), LinkState::Registered { .. });
            if was_registered {
                failures = 0;
                self.coordinators.lost(&route);
                // Otherwise a coordinator that accepts this member and then proves unusable would be retried without a
                // pause.
                if !matches!(end, End::Refused(..)) {
                    backoff.reset();
                }
            }
            match end {
                End::Stopped => return,
                End::Lost(why) | End::Refused(Code::ETCD, why) => {
                    if failures + 1 == all {
                        warn!(code = %Code::NO_COORDINATOR, coordinator = %address, %why,
                            "no coordinator is reachable; continuing without one");
                    } else {
                        debug!(coordinator = %address, %why, "no coordinator");
                    }
                    self.state.send_replace(LinkState::Connecting { why });
                }
                // Another one of the list leads.
                End::Refused(Code::STANDING_BY, why) => {
                    debug!(coordinator = %address, %why, "trying the next coordinator");
                    standing_by = true;
                    self.state.send_replace(LinkState::Connecting { why });
                }
                End::Refused(code, reason) => {
                    if failures == 0 {
                        warn!(%code, coordinator = %address, %reason,
                            "the coordinator rejected this member");
                    }
                    self.state.send_replace(LinkState::Refused { code, reason });
                }
            }
            failures += 1;
            // The others of the list are asked at once.
            if !failures.is_multiple_of(all) {
                continue;
            }
            let pause = async {
                match std::mem::take(&mut standing_by) {
                    true => sleep(ELECTION_PAUSE).await,
                    false => backoff.wait().await,
                }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                () = pause => {}
                () = self.handles_gone() => return,
            }
        }
    }

    /// Returns when all handles are dropped.
    async fn handles_gone(&mut self) {
        let mut registration = self.registration.clone();
        while registration.changed().await.is_ok() {}
    }

    async fn session(&mut self, route: &Route, previous: &mut Previous) -> End {
        let (sender, receiver) = match self.coordinators.connect(route, &self.identity).await {
            Ok(connection) => connection,
            Err(error) => return End::Lost(error.to_string()),
        };
        let mut session = Session {
            route,
            previous,
            sender,
            receiver,
            silent_at: Instant::now() + SILENCE,
            waiting: BTreeMap::new(),
            last_id: 0,
            reports: 0,
            unconfirmed: VecDeque::new(),
            registered: false,
        };
        let identity = self.identity.clone();
        let end = tokio::select! {
            () = Box::pin(route.until_relay_is_unneeded(identity)) => End::Lost(self.coordinators.leave_relay(route)),
            end = session.run(self) => end.unwrap_or_else(End::Lost),
        };
        // At the descriptor limit, the next connection needs this one's.
        if session.registered
            && matches!(end, End::Lost(_))
            && plimsoll_node::descriptors::are_available()
        {
            *session.previous = Some((session.sender, session.receiver));
        }
        end
    }

    /// The current registration, with the current promise.
    ///
    /// The coordinator compares its `tail` with this member's earlier reports (I16). Until this process has reported,
    /// that must be the end at which the log was opened: the source may already have refilled a rolled-back log.
    fn registration(&mut self) -> Registration {
        let mut registration = self.registration.borrow_and_update().clone();
        let Report { flushed, shipper, .. } = *self.report.borrow();
        if self.has_reported {
            registration.tail = registration.tail.max(flushed);
        }
        let shippers = [self.granted, shipper];
        let epochs = shippers.iter().flatten().map(|shipper| shipper.epoch);
        registration.promised = epochs.chain(registration.promised).max();
        let heard = self.heard();
        if let Some(known) = registration.known.or(heard) {
            let promised = shippers.into_iter().map(|one| Knowledge::of_grant(known.cluster, one));
            let known = promised.chain(heard).fold(known, |known, more| known.and(&more));
            registration.known = Some(known);
        }
        registration
    }

    /// The knowledge from all views received, including those of an earlier process.
    fn heard(&self) -> Option<Knowledge> {
        let view = self.view.borrow();
        view.as_ref().or(self.remembered.as_ref()).map(Knowledge::from)
    }

    /// Stores the view, without waking receivers if nothing changed. A view older than an earlier one ends the
    /// session, because it could depose the source or drop a policy under which records were committed.
    fn keep_view(&self, view: View, controls: Controls) -> Option<End> {
        let lacks = self.heard().and_then(|heard| heard.beyond(&Knowledge::from(&view)));
        if let Some(lacks) = lacks {
            let why = format!("the coordinator's store is out of date: this member knows {lacks}");
            return Some(End::Refused(Code::STORE_OLD, why));
        }
        if *self.controls.borrow() != controls {
            self.controls.send_replace(controls);
        }
        self.view.send_if_modified(|known| {
            let revision = view.revision;
            let same =
                known.as_ref().is_some_and(|known| View { revision, ..known.clone() } == view);
            *known = Some(view);
            !same
        });
        None
    }
}

/// The recipient of a pending answer.
enum Waiting {
    Registration,
    Asker(oneshot::Sender<Reply>),
}

/// A connection that was given up stays open until the next has registered. Otherwise the leader reports the agent as down.
type Previous = Option<(wire::Sender, wire::Receiver)>;

struct Session<'a> {
    route: &'a Route,
    previous: &'a mut Previous,
    sender: wire::Sender,
    receiver: wire::Receiver,
    /// When the coordinator counts as gone. It also ends a send, which blocks once the socket buffer is full.
    silent_at: Instant,
    waiting: BTreeMap<u64, Waiting>,
    last_id: u64,
    /// The number of reports sent, and the send times of those that no view has confirmed yet.
    reports: u64,
    unconfirmed: VecDeque<Instant>,
    registered: bool,
}

impl Session<'_> {
    /// Runs until the connection is lost (`Err` has the cause), refused, or no longer needed.
    async fn run(&mut self, link: &mut CoordinatorLink) -> Result<End, String> {
        let registration = link.registration();
        self.ask(Ask::Register(registration.into()), Waiting::Registration).await?;
        let mut sent_at = Instant::now();
        let mut report_at = sent_at;
        loop {
            // `next`, `recv` and `changed` lose nothing when another arm wins.
            tokio::select! {
                message = self.receiver.next() => {
                    let message = message.map_err(|error| error.to_string())?;
                    let message = message.ok_or("the coordinator closed the connection")?;
                    self.silent_at = Instant::now() + SILENCE;
                    if let Some(end) = self.take(&message, link)? {
                        if matches!(end, End::Refused(Code::RECOVER, _)) {
                            let (known, controls) = match link.view.borrow().clone() {
                                None => (link.remembered.clone(), link.remembered_controls.clone()),
                                heard => (heard, link.controls.borrow().clone()),
                            };
                            self.send(KNOWN, &known.map(|view| ViewMessage::new(view, controls))).await?;
                        }
                        return Ok(end);
                    }
                }
                asking = link.asks.recv(), if self.registered => {
                    let Some(Asking { ask, answer }) = asking else { return Ok(End::Stopped) };
                    // A caller that timed out will ask again. Executing its request late would only fence it.
                    if !answer.is_closed() {
                        self.ask(ask, Waiting::Asker(answer)).await?;
                    }
                }
                changed = link.registration.changed() => {
                    if changed.is_err() {
                        return Ok(End::Stopped);
                    }
                    let registration = link.registration();
                    self.ask(Ask::Register(registration.into()), Waiting::Registration).await?;
                }
                changed = link.report.changed(), if self.registered => {
                    if changed.is_err() {
                        return Ok(End::Stopped);
                    }
                    report_at = report_at.min(sent_at + REPORT_EVERY_AT_MOST);
                }
                () = sleep_until(report_at), if self.registered => {
                    let report = link.report.borrow_and_update().encode();
                    link.has_reported = true;
                    self.send(REPORT, &report).await?;
                    sent_at = Instant::now();
                    self.reports += 1;
                    self.unconfirmed.push_back(sent_at);
                    report_at = poll::next(REPORT_EVERY_AT_LEAST);
                }
                () = sleep_until(self.silent_at) => return Err(silent()),
            }
        }
    }

    fn take(
        &mut self,
        message: &wire::Message,
        link: &mut CoordinatorLink,
    ) -> Result<Option<End>, String> {
        match message.kind {
            VIEW => {
                let ViewMessage { view, controls, reports, .. } = ViewMessage::decode(message)?;
                let Some(reports) = reports else {
                    let why = format!("the coordinator is 0.2.0: {}", wire::UPGRADE_STEP);
                    return Ok(Some(End::Refused(Code::PEER_VERSION, why)));
                };
                if self.is_congested(reports) && link.coordinators.count() > 1 {
                    return Err("reports take seconds to reach the coordinator".to_owned());
                }
                link.coordinators.learn(&controls);
                Ok(link.keep_view(view, controls))
            }
            REDIRECT => {
                link.coordinators
                    .redirect(self.route, message.json().map_err(|error| error.to_string())?);
                Ok(None)
            }
            ANSWER => {
                let answer: Answer = message.json().map_err(|error| error.to_string())?;
                Ok(self.answered(answer, link))
            }
            other => Err(format!("message of unknown kind {other}")),
        }
    }

    /// Whether the leader's knowledge of this member is so old that a relay may do better.
    fn is_congested(&mut self, arrived: u64) -> bool {
        let on_the_way = self.reports.saturating_sub(arrived);
        while self.unconfirmed.len() as u64 > on_the_way.min(UNCONFIRMED_MAX) {
            self.unconfirmed.pop_front();
        }
        // After a pause of this process, an old view is read with only a few reports behind it.
        on_the_way >= CONGESTED.0
            && self.unconfirmed.front().is_some_and(|sent| sent.elapsed() >= CONGESTED.1)
    }

    fn answered(&mut self, answer: Answer, link: &mut CoordinatorLink) -> Option<End> {
        match (self.waiting.remove(&answer.id)?, answer.reply) {
            (Waiting::Asker(asker), reply) => {
                if let Reply::Granted(grant) = &reply {
                    link.granted = Some(grant.shipper);
                }
                // The send fails if the caller has stopped waiting.
                let _ = asker.send(reply);
                None
            }
            (Waiting::Registration, Reply::Registered { cluster }) => {
                if !self.registered {
                    info!(coordinator = %self.route.address, relayed = self.route.is_relayed(), %cluster, "registered");
                }
                (self.registered, *self.previous) = (true, None);
                let coordinator = self.route.address.clone();
                link.state.send_replace(LinkState::Registered { coordinator, cluster });
                None
            }
            (Waiting::Registration, Reply::Refused { code, reason }) => {
                Some(End::Refused(code, reason))
            }
            (Waiting::Registration, _) => {
                Some(End::Lost("no response to the registration request".to_owned()))
            }
        }
    }

    async fn ask(&mut self, ask: Ask, waiting: Waiting) -> Result<(), String> {
        self.last_id += 1;
        let id = self.last_id;
        self.waiting.retain(|_, waiting| match waiting {
            Waiting::Registration => true,
            Waiting::Asker(asker) => !asker.is_closed(),
        });
        self.waiting.insert(id, waiting);
        self.send(REQUEST, &Request { id, ask }).await
    }

    async fn send<T: serde::Serialize>(&mut self, kind: u8, body: &T) -> Result<(), String> {
        let sent = timeout_at(self.silent_at, self.sender.send_json(kind, body)).await;
        sent.map_err(|_| silent())?.map_err(|error| error.to_string())
    }
}

fn silent() -> String {
    format!("no message received for {} s", SILENCE.as_secs())
}
