//! A client's persistent connections to the timestamp servers of one configuration, and the sessions that use them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{MemberName, causes};
use plimsoll_node::wire::{self, Identity, Message, PeerRole, Receiver, Sender};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use wal::Timestamp;

use super::client_core::{Ask, ClientCore, Session, Step};
use super::clock::Reading;
use super::error;
use super::message::{Answer, BYTES_MAX, Refusal, TICK, Tick, Welcome};
use super::{Roster, RunOfTimestamps, Server, ServerLocation, SilentServer};

/// Requests that wait for this link. Each session has at most one at a time, and sessions are bounded
/// to fewer; a full queue counts as no answer.
pub(super) const QUEUE: usize = 256;
const CONNECT_DEADLINE: Duration = Duration::from_secs(2);
/// An answer takes a round trip and at most one disk write. After a longer silence the link reconnects.
const ANSWER_DEADLINE: Duration = Duration::from_secs(1);
const SEND_DEADLINE: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// After this delay a session proceeds without a silent server, if M others have answered. It allows several round
/// trips in one data center, and is far below a lost server's deadline. Servers that refused are retried at this
/// interval.
const HEDGE_DELAY: Duration = Duration::from_millis(3);

/// Shared by the sessions of one client.
#[derive(Debug)]
pub(super) struct Panel {
    core: Mutex<ClientCore>,
    links: Vec<(mpsc::Sender<Request>, Arc<Status>)>,
    nudge: Arc<watch::Sender<()>>,
    /// Wakes the timer task when a session begins to wait.
    waits: Notify,
}

/// A session in progress. The task that delivers its last answer completes it, and only then wakes the caller.
#[derive(Debug)]
struct Taking {
    panel: Arc<Panel>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    session: Session,
    /// `None` once the run has been delivered.
    done: Option<oneshot::Sender<RunOfTimestamps>>,
}

impl Panel {
    /// Connects to all of `roster` but `own` in the background, by tasks in `links`.
    pub fn new(
        roster: Roster,
        own: Option<&Server>,
        me: &Identity,
        links: &mut JoinSet<()>,
    ) -> Arc<Panel> {
        let core = Mutex::new(ClientCore::new(roster.servers.len()));
        let nudge = Arc::new(watch::Sender::new(()));
        let mut ends = Vec::new();
        for place in roster.servers {
            let status = Arc::new(Status::new(&place));
            let (queue, requests) = mpsc::channel(QUEUE);
            ends.push((queue, status.clone()));
            let (number, me, own) = (roster.number, me.clone(), own.cloned());
            let nudge = nudge.clone();
            links.spawn(Link { number, place, me, status, own, nudge, requests }.run());
        }
        let panel = Arc::new(Panel { core, links: ends, nudge, waits: Notify::new() });
        links.spawn(count_time(panel.clone()));
        panel
    }

    /// One session; ends only with its run.
    pub async fn take(self: &Arc<Panel>, above: Option<Timestamp>, count: u32) -> RunOfTimestamps {
        let began = Instant::now();
        let (done, mut run) = oneshot::channel();
        let session = self.core().begin(count).above(above);
        let state = Mutex::new(State { session, done: Some(done) });
        let taking = Arc::new(Taking { panel: self.clone(), state });
        let mut nudges = self.nudge.subscribe();
        self.waits.notify_one();
        loop {
            taking.go_on(|panel, session| {
                let links = panel.links.iter().enumerate();
                let up = links.filter(|(_, (_, status))| status.is_up());
                up.for_each(|(server, _)| session.reachable(server));
                // A single server cannot be skipped.
                if panel.links.len() > 1 && began.elapsed() >= HEDGE_DELAY {
                    session.impatient();
                }
            });
            tokio::select! {
                run = &mut run => return run.expect("`taking` holds the sender until it is told"),
                _ = nudges.changed() => {}
            }
        }
    }

    pub fn clocks(&self) -> Vec<(MemberName, Option<Reading>)> {
        self.links.iter().map(|(_, status)| status.clock()).collect()
    }

    /// M, N, and the servers that do not answer.
    pub fn silent(&self) -> (usize, usize, Vec<SilentServer>) {
        let down =
            |(_, status): &&(_, Arc<Status>)| !status.is_up() || status.silent().reason.is_some();
        let silent = self.links.iter().filter(down).map(|(_, status)| status.silent()).collect();
        (self.core().needed(), self.links.len(), silent)
    }

    fn core(&self) -> MutexGuard<'_, ClientCore> {
        // Knowledge only grows, one assignment at a time: a panic leaves nothing half-done.
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Taking {
    /// The answer to `ask`.
    pub fn answered(self: &Arc<Taking>, ask: Ask, last: Timestamp) {
        self.go_on(|panel, session| panel.core().answered(session, ask, last));
    }

    /// There will be no answer.
    pub fn failed(self: &Arc<Taking>, server: usize) {
        self.go_on(|_, session| session.failed(server));
    }

    /// Applies an event to the session, and carries out its next step.
    fn go_on(self: &Arc<Taking>, happens: impl FnOnce(&Panel, &mut Session)) {
        let asks = {
            let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
            happens(&self.panel, &mut state.session);
            // The run was delivered, or the caller is gone. The answer is still kept for other sessions.
            if state.done.as_ref().is_none_or(oneshot::Sender::is_closed) {
                return;
            }
            match self.panel.core().next(&mut state.session) {
                Step::Ask(asks) => asks,
                Step::Done(run) => {
                    let _ = state.done.take().map(|done| done.send(run));
                    return;
                }
            }
        };
        for ask in asks {
            // A link that cannot take its request drops it, which comes back as a failure.
            let _ = self.panel.links[ask.server].0.try_send(Request::new(ask, self.clone()));
        }
    }
}

/// Nudges sessions while there are any. One timer for all: one of each session's own would be set and
/// taken back with each commit, at the cost of system calls.
async fn count_time(panel: Arc<Panel>) {
    loop {
        panel.waits.notified().await;
        while panel.nudge.receiver_count() > 0 {
            sleep(HEDGE_DELAY).await;
            panel.nudge.send_replace(());
        }
    }
}

/// A session's request. The session is notified exactly once, even if the request is lost.
#[derive(Debug)]
struct Request {
    ask: Ask,
    taking: Option<Arc<Taking>>,
}

impl Request {
    pub fn new(ask: Ask, taking: Arc<Taking>) -> Request {
        Request { ask, taking: Some(taking) }
    }

    fn answered(mut self, last: Timestamp) {
        if let Some(taking) = self.taking.take() {
            taking.answered(self.ask, last);
        }
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        if let Some(taking) = self.taking.take() {
            taking.failed(self.ask.server);
        }
    }
}

/// A link's status, as sessions see it.
#[derive(Debug)]
struct Status {
    member: MemberName,
    address: String,
    up: AtomicBool,
    reason: Mutex<Option<Arc<Error>>>,
    clock: Mutex<Option<Reading>>,
}

impl Status {
    pub fn new(place: &ServerLocation) -> Status {
        let (member, address) = (place.member.clone(), place.address.clone());
        let (reason, clock) = (Mutex::new(None), Mutex::new(None));
        Status { member, address, up: AtomicBool::new(false), reason, clock }
    }

    /// Worth asking now.
    pub fn is_up(&self) -> bool {
        self.up.load(Ordering::Acquire)
    }

    /// For an error's text.
    pub fn silent(&self) -> SilentServer {
        let reason = self.reason.lock().unwrap_or_else(PoisonError::into_inner).clone();
        SilentServer { member: self.member.clone(), address: self.address.clone(), reason }
    }

    pub fn clock(&self) -> (MemberName, Option<Reading>) {
        (self.member.clone(), *self.clock.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn note_clock(&self, micros: Option<i64>, asked: Instant) {
        let reading = micros.map(|micros| Reading { micros, asked, answered: Instant::now() });
        *self.clock.lock().unwrap_or_else(PoisonError::into_inner) = reading;
    }

    fn note(&self, error: Option<Error>) {
        *self.reason.lock().unwrap_or_else(PoisonError::into_inner) = error.map(Arc::new);
    }
}

/// The task behind one server of a configuration.
struct Link {
    pub number: u64,
    pub place: ServerLocation,
    pub me: Identity,
    pub status: Arc<Status>,
    /// The server that this process hosts, if it does.
    pub own: Option<Server>,
    /// Makes every session recheck which servers are reachable.
    pub nudge: Arc<watch::Sender<()>>,
    pub requests: mpsc::Receiver<Request>,
}

/// The unanswered requests, oldest first, and the timer for the oldest.
struct Pending {
    requests: VecDeque<(u64, Instant, Request)>,
    last: u64,
    look: std::pin::Pin<Box<Sleep>>,
    looking: bool,
}

impl Link {
    /// Connects, serves, and after every loss connects again; ends when no client is left.
    pub async fn run(mut self) {
        let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            let since = Instant::now();
            let own = self.own.clone().filter(|own| own.welcome().instance == self.place.instance);
            let ended = match own {
                Some(own) => self.serve_here(&own).await,
                None => self.connect_and_serve().await,
            };
            let Err(error) = ended else { return };
            let served = self.status.up.swap(false, Ordering::AcqRel);
            // Logged once, not on each retry.
            if served || self.status.silent().reason.is_none() {
                tracing::warn!(code = %error.code(), server = self.place.address,
                    error = causes(&error), "lost the connection to a timestamp server");
            }
            self.status.note(Some(error));
            // Reconnect quickly after a connection that lasted a while.
            if served && since.elapsed() > PAUSE_MAX {
                pause.reset();
            }
            // Dropping a request notifies its session.
            while self.requests.try_recv().is_ok() {}
            pause.wait().await;
        }
    }

    async fn connect_and_serve(&mut self) -> Result<(), Error> {
        let address = &self.place.address;
        let connecting = wire::connect(address, &self.me, PeerRole::Member, CONNECT_DEADLINE);
        let (sender, receiver) = connecting.await?.split();
        let mut sender = sender.with_deadline(SEND_DEADLINE);
        let mut receiver = receiver.with_limit(BYTES_MAX);
        let welcome = tokio::time::timeout(ANSWER_DEADLINE, receiver.next()).await;
        let welcome = welcome.map_err(|_| error::silent(ANSWER_DEADLINE))??;
        let Message { kind, body } = welcome.ok_or_else(|| self.closed())?;
        self.met(Welcome::decode(kind, &body).ok_or_else(|| self.protocol())?)?;
        self.serve(&mut sender, &mut receiver).await
    }

    /// Without a connection, and without waking another thread.
    async fn serve_here(&mut self, own: &Server) -> Result<(), Error> {
        self.met(own.welcome())?;
        while let Some(request) = self.requests.recv().await {
            let Ask { above, count, .. } = request.ask;
            let asked = Instant::now();
            self.status.note_clock(Some(own.wall_clock()), asked);
            let issuing = own.issue(self.number, Tick { request: 0, above, count });
            let issued = tokio::time::timeout(ANSWER_DEADLINE, issuing).await;
            match issued.map_err(|_| error::silent(ANSWER_DEADLINE))? {
                Ok(last) => request.answered(last),
                Err(refusal) => self.refused(refusal)?,
            }
        }
        Ok(())
    }

    fn met(&self, welcome: Welcome) -> Result<(), Error> {
        self.check(welcome)?;
        self.status.note(None);
        self.status.up.store(true, Ordering::Release);
        self.nudge.send_replace(());
        tracing::info!(
            server = self.place.address,
            id = self.place.id,
            "connected to a timestamp server"
        );
        Ok(())
    }

    /// Checks the server's instance and configuration, on which all knowledge about it depends.
    fn check(&self, Welcome { configuration, id, instance }: Welcome) -> Result<(), Error> {
        if instance != self.place.instance {
            return Err(error::lost_state());
        }
        if configuration != self.number || id != Some(self.place.id) {
            return Err(error::other_configuration(configuration, self.number));
        }
        Ok(())
    }

    async fn serve(&mut self, sender: &mut Sender, receiver: &mut Receiver) -> Result<(), Error> {
        let mut pending = Pending::new();
        loop {
            tokio::select! {
                request = self.requests.recv() => {
                    let Some(request) = request else { return Ok(()) };
                    let Ask { above, count, .. } = request.ask;
                    let tick = Tick { request: pending.push(request), above, count };
                    sender.send(TICK, &[&tick.encode()]).await?;
                }
                message = receiver.next() => {
                    let Message { kind, body } = message?.ok_or_else(|| self.closed())?;
                    let answer = Answer::decode(kind, &body).ok_or_else(|| self.protocol())?;
                    self.deliver(&mut pending, answer)?;
                }
                () = &mut pending.look, if pending.looking => pending.look()?,
            }
        }
    }

    fn closed(&self) -> Error {
        let source = std::io::Error::new(std::io::ErrorKind::UnexpectedEof, "closed by the peer");
        wire::Error::Lost { peer: self.place.address.clone(), source }.into()
    }

    fn protocol(&self) -> Error {
        error::protocol(&self.place.address)
    }

    /// Answers come in the order of the requests.
    fn deliver(&self, pending: &mut Pending, answer: Answer) -> Result<(), Error> {
        let (number, asked, request) =
            pending.requests.pop_front().ok_or_else(|| self.protocol())?;
        if number != answer.request {
            return Err(self.protocol());
        }
        let Ask { above, count, .. } = request.ask;
        match answer.result {
            Ok(last) => {
                let first = (last.counter() + 1).saturating_sub(u64::from(count));
                if last.server() != self.place.id || first <= above.map_or(0, Timestamp::counter) {
                    return Err(self.protocol());
                }
                self.status.note_clock(answer.clock, asked);
                request.answered(last);
            }
            Err(refusal) => self.refused(refusal)?,
        }
        Ok(())
    }

    fn refused(&self, refusal: Refusal) -> Result<(), Error> {
        if refusal == Refusal::OtherConfiguration {
            // The server reports its new state on the next connection.
            return Err(refusal.into());
        }
        self.status.note(Some(refusal.into()));
        Ok(())
    }
}

impl Pending {
    fn new() -> Pending {
        let look = Box::pin(sleep(ANSWER_DEADLINE));
        Pending { requests: VecDeque::new(), last: 0, look, looking: false }
    }

    /// Gives the request's number. One timer serves all: one for each would cost system calls.
    fn push(&mut self, request: Request) -> u64 {
        let now = Instant::now();
        if !self.looking {
            self.look = Box::pin(sleep_until(now + ANSWER_DEADLINE));
            self.looking = true;
        }
        self.last += 1;
        self.requests.push_back((self.last, now, request));
        self.last
    }

    fn look(&mut self) -> Result<(), Error> {
        let oldest = self.requests.front().map(|(_, sent, _)| *sent + ANSWER_DEADLINE);
        match oldest {
            Some(late) if late <= Instant::now() => return Err(error::silent(ANSWER_DEADLINE)),
            Some(late) => self.look.as_mut().reset(late),
            None => self.looking = false,
        }
        Ok(())
    }
}
