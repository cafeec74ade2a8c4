//! The servers of one configuration as a client works with them: links, and sessions under way.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::wire::Identity;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use wal::Timestamp;

use super::client_core::{Ask, ClientCore, Session, Step};
use super::clock::Reading;
use super::link::{Link, QUEUE, Request, Status};
use super::{Roster, RunOfTimestamps, Server, SilentServer};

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
pub(super) struct Taking {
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
            tokio::time::sleep(HEDGE_DELAY).await;
            panel.nudge.send_replace(());
        }
    }
}
