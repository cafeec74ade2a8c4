//! Serves agents and routers: one task per connection, which answers requests in order and pushes views.

use std::convert::Infallible;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::Code;
use plimsoll_node::poll;
use plimsoll_node::wire::{Incoming, Listener, Message, PeerRole, Receiver, Sender};
use plimsoll_replication::report::{
    ANSWER, Answer, Ask, MAX_BODY, MemberRole, RELAY, REPORT, REQUEST, Registration, Reply, Report,
    Request, VIEW, ViewMessage,
};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::standby::Standby;
use super::{SILENCE, VIEW_EVERY, over, routers};
use crate::leader::task::{CoreHandle, LeaseDeadline, SharedReports};
use crate::leader::term::{self, Term};
use crate::managed::Peers;
use crate::observed::reports::ConnectionId;
use crate::observed::snapshot::Snapshot;
use crate::recover;

/// The limit of concurrent connections. Each member has one, and two while it reconnects.
const CONNECTIONS: usize = 512;

/// Serves agents until `stop`.
pub(crate) async fn serve(
    listener: Listener,
    standby: Standby,
    stop: CancellationToken,
) -> Result<(), plimsoll_node::wire::Error> {
    let mut connections = JoinSet::new();
    let mut last = 0;
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            Some(_) = connections.join_next() => {}
            incoming = listener.accept(), if connections.len() < CONNECTIONS => {
                last += 1;
                connections.spawn(connection(incoming?, ConnectionId(last), standby.clone()));
            }
        }
    }
    // Agents handle a lost connection, so there is no need for a graceful close.
    connections.shutdown().await;
    Ok(())
}

async fn connection(incoming: Incoming, id: ConnectionId, standby: Standby) {
    let address = incoming.address();
    let connection = match Box::pin(incoming.handshake()).await {
        Ok(connection) => connection,
        Err(error) => {
            info!(peer = %address, %error, "handshake failed");
            return;
        }
    };
    let peer = connection.peer().clone();
    if let Some(peers) = standby.peers.as_ref().filter(|_| peer.role == PeerRole::Coordinator) {
        return peers.listen(connection).await;
    }
    if let Some(answers) = standby.peers.as_ref().and_then(Peers::recovery) {
        return Box::pin(recover::collect(connection, answers)).await;
    }
    let term = match term::settled(standby.leaderships.clone()).await.term() {
        Ok(term) => term,
        Err(why) => return Box::pin(standby.answer(connection, why)).await,
    };
    if peer.role == PeerRole::Router {
        let served = routers::serve(connection, &term);
        let why = term.over.run_until_cancelled(served).await.unwrap_or_else(over);
        info!(router = peer.name, peer = %address, %why, "router disconnected");
        return;
    }
    let member = MemberName::new(peer.name.clone()).ok().filter(|_| peer.role == PeerRole::Member);
    let Some(member) = member else {
        info!(peer = %address, role = %peer.role, "rejected a peer that is neither an agent nor a router");
        return;
    };
    let (sender, receiver) = connection.split();
    let Term { core, reports, lease_deadline, .. } = &*term;
    let mut session = Session {
        member,
        id,
        registration: None,
        received: 0,
        serving: false,
        sender: sender.with_deadline(SILENCE),
        view: core.watch(),
        core: core.clone(),
        reports: reports.clone(),
        lease_deadline: lease_deadline.clone(),
    };
    let served = session.run(receiver.with_limit(MAX_BODY));
    let ended = term.over.run_until_cancelled(served).await;
    let why = ended.map_or_else(over, |Err(why)| why.to_string());
    session.reports.lock().gone(&session.member, id);
    session.reports.alert();
    info!(member = %session.member, peer = %address, %why, "agent disconnected");
}

struct Session {
    member: MemberName,
    id: ConnectionId,
    /// The last accepted registration.
    registration: Option<Registration>,
    received: u64,
    /// Its last report was that of a writable source.
    serving: bool,
    sender: Sender,
    core: CoreHandle,
    reports: SharedReports,
    view: watch::Receiver<Arc<Snapshot>>,
    lease_deadline: LeaseDeadline,
}

impl Session {
    /// Runs until the connection ends. The error is the reason.
    async fn run(&mut self, mut receiver: Receiver) -> anyhow::Result<Infallible> {
        let mut heartbeat = poll::interval(VIEW_EVERY);
        let mut registered = false;
        let mut last_seen = Instant::now();
        loop {
            // `next` and `changed` are cancel-safe.
            tokio::select! {
                message = receiver.next() => {
                    last_seen = Instant::now();
                    let message = message?.context("closed")?;
                    self.take(message, &mut registered).await?;
                }
                changed = self.view.changed(), if registered => {
                    changed.context("stopping")?;
                    self.push_view().await?;
                }
                _ = heartbeat.tick(), if registered => self.push_view().await?,
                () = sleep_until(last_seen + SILENCE) => {
                    bail!("no message received for {} s", SILENCE.as_secs());
                }
            }
        }
    }

    async fn take(&mut self, message: Message, registered: &mut bool) -> anyhow::Result<()> {
        match message.kind {
            REPORT => {
                let report = Report::decode(&message.body)?.unless_too_old();
                self.received += 1;
                let source = report.role == MemberRole::Source;
                let serving = source && report.serving;
                // Anything else can wait for the leader's next periodic analysis.
                let began_serving = !std::mem::replace(&mut self.serving, serving) && serving;
                let news = began_serving || source && report.gone || report.reaches.is_some();
                self.reports.lock().report(&self.member, self.id, report, Instant::now());
                if news {
                    self.reports.alert();
                }
                Ok(())
            }
            REQUEST => {
                let Request { id, ask } = message.json()?;
                self.request(id, ask, registered).await
            }
            // This coordinator has become the leader since.
            RELAY => Ok(()),
            other => bail!("message of unknown kind {other}"),
        }
    }

    async fn request(&mut self, id: u64, ask: Ask, registered: &mut bool) -> anyhow::Result<()> {
        let reply = match self.why_not(&ask, *registered) {
            Some(reason) => Reply::Refused { code: Code::COORDINATOR_ANSWER, reason },
            None => {
                let registration = match &ask {
                    Ask::Register(registration) => Some(registration.clone()),
                    _ => None,
                };
                let reply = self.core.ask(ask).await.context("stopping")?;
                if let (Some(registration), Reply::Registered { .. }) = (registration, &reply) {
                    self.registered(&registration, registered);
                }
                reply
            }
        };
        Ok(self.sender.send_json(ANSWER, &Answer { id, reply }).await?)
    }

    fn registered(&mut self, registration: &Registration, registered: &mut bool) {
        let incarnation = registration.log.map(|log| log.incarnation);
        self.reports.lock().connected(self.member.clone(), self.id, incarnation);
        if !*registered {
            info!(member = %self.member, tail = ?registration.tail, "agent registered");
        }
        *registered = true;
        self.registration = Some(registration.clone());
    }

    /// The handshake has authenticated the member's name. A member may not act for another.
    fn why_not(&self, ask: &Ask, registered: bool) -> Option<String> {
        let speaks_for = match ask {
            Ask::Register(registration) => &registration.member,
            Ask::Grant { member, .. } => member,
            Ask::EpochComplete { .. }
            | Ask::ConfigCommitted { .. }
            | Ask::HandedOver { .. }
            | Ask::Consumer(_) => &self.member,
        };
        if *speaks_for != self.member {
            return Some(format!("{} is not allowed to act as {speaks_for}", self.member));
        }
        let first = matches!(ask, Ask::Register(_)) || registered;
        (!first).then(|| "the agent must register first".to_owned())
    }

    async fn push_view(&mut self) -> anyhow::Result<()> {
        ensure!(self.lease_deadline.holds(), over());
        let snapshot = self.view.borrow_and_update().clone();
        if let Some(old) = &snapshot.old {
            bail!("{}", old.text);
        }
        // The agent registers again, and then gets the reason.
        let refusal = |known| crate::engine::refusal(&snapshot.state, &snapshot.registered, known);
        if let Some(why) = self.registration.as_ref().and_then(refusal) {
            bail!("{}", why.text);
        }
        let mut view = snapshot.view.clone();
        {
            let reports = self.reports.lock();
            for member in &mut view.members {
                member.reached = reports.has(&member.member, member.has_server);
            }
            view.doubted = reports.doubted().map(str::to_owned);
        }
        let body = ViewMessage::new(view, snapshot.controls.clone());
        let body = ViewMessage { reports: Some(self.received), ..body };
        Ok(self.sender.send_json(VIEW, &body).await?)
    }
}
