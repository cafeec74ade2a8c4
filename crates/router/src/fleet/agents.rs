//! The connection to one agent. Sends requests, and updates the topology from the agent's reports.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::freshness::message::{
    self, Announcement, ServerFreshness, decode_answer, decode_names, encode_find, kind,
};
use plimsoll_node::wire::{self, Identity, Message, PeerRole};
use plimsoll_replication::quorum::read_index::Vote;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use wal::Timestamp;

use super::Shared;
use super::gate::Gate;
use super::server::AgentRequest;
use super::topology::FRESH_FOR;

/// A handshake that takes longer is retried.
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
/// Backoff between attempts. It is short, because reads wait for a restarted agent.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Capacity of a link's request queue. A caller that finds it full retries.
pub(super) const ASKS: usize = 256;

/// The task that keeps a connection to one agent.
pub(super) struct Link {
    pub name: MemberName,
    /// `host:port`.
    pub address: String,
    pub identity: Identity,
    pub shared: Arc<Shared>,
    pub requests: mpsc::Receiver<AgentRequest>,
}

enum Waiting {
    ServerFreshness(oneshot::Sender<ServerFreshness>),
    Timestamp(oneshot::Sender<Option<Timestamp>>),
    Vote(oneshot::Sender<Vote>),
}

/// The agent's request to hold back writes, on one connection.
#[derive(Default)]
struct Pause {
    gate: Gate,
    /// 0 if there is no pause, and `None` before the first announcement.
    number: Option<u64>,
    /// Ends with the last write.
    draining: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Pause {
    fn announced(&mut self, number: Option<u64>) {
        if std::mem::replace(&mut self.number, number) != number {
            self.gate.finish_draining();
            self.draining = self.is_on().then(|| Box::pin(self.gate.pause()) as _);
        }
    }

    fn is_on(&self) -> bool {
        self.number.is_some_and(|number| number != 0)
    }

    /// Cancel-safe. `None` if it is not draining.
    async fn drained(&mut self) -> Option<()> {
        self.draining.as_mut()?.await;
        self.draining.take().map(drop)
    }

    /// The kind and number of the message that tells the agent this state.
    fn reply(&self) -> Option<(u8, u64)> {
        Some((if self.draining.is_some() { kind::PAUSING } else { kind::PAUSED }, self.number?))
    }
}

impl Link {
    /// Reconnects until `stop` is cancelled.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            let ended = stop.run_until_cancelled(self.session(&mut pause)).await;
            self.shared.lost(&self.name);
            let Some(Err(why)) = ended else { return };
            tracing::debug!(member = %self.name, address = self.address, why = why.to_string(), "no connection to an agent");
            // Fail the queued requests, so that no caller waits on a lost connection.
            while self.requests.try_recv().is_ok() {}
            if stop.run_until_cancelled(pause.wait()).await.is_none() {
                return;
            }
        }
    }

    async fn session(&mut self, pause: &mut Backoff) -> anyhow::Result<()> {
        let connecting =
            wire::connect(&self.address, &self.identity, PeerRole::Member, CONNECT_WITHIN);
        let (to, from) = connecting.await?.split();
        let mut to = to.with_deadline(FRESH_FOR);
        let mut from = from.with_limit(message::LIMIT);
        let mut waiting = BTreeMap::new();
        let mut number = 0;
        let mut silent_at = Instant::now() + FRESH_FOR;
        let gate = self
            .shared
            .state()
            .topology
            .servers
            .get(&self.name)
            .map(|known| known.server.gate.clone());
        let (mut writes, mut replied) =
            (Pause { gate: gate.unwrap_or_default(), ..Pause::default() }, None);
        loop {
            if let Some((which, number)) = writes.reply().filter(|reply| replied != Some(*reply)) {
                replied = Some((which, number));
                to.send(which, &[&number.to_le_bytes()]).await?;
            }
            tokio::select! {
                Some(()) = writes.drained() => {}
                // A cut-off router's writes would never end, and its clients need the switchover.
                () = self.shared.reachability.cut_off(), if writes.draining.is_some() => {
                    writes.gate.finish_draining();
                    writes.draining = None;
                }
                message = from.next() => {
                    let message = message?.context("the agent closed the connection")?;
                    silent_at = Instant::now() + FRESH_FOR;
                    pause.reset();
                    self.on_message(message, &mut waiting, &mut writes)?;
                }
                Some(ask) = self.requests.recv() => {
                    number += 1;
                    send(&mut to, ask, number, &mut waiting).await?;
                }
                () = sleep_until(silent_at) => bail!("the agent is not responding"),
            }
        }
    }

    fn on_message(
        &mut self,
        message: Message,
        waiting: &mut BTreeMap<u64, Waiting>,
        writes: &mut Pause,
    ) -> anyhow::Result<()> {
        let Message { kind: which, body } = &message;
        let bad = || anyhow!("invalid message of kind {which}");
        match *which {
            kind::SERVER => {
                let Announcement { description, pause, votes, views } = message.json()?;
                if !votes {
                    bail!("the agent is 0.2.0: {}", wire::UPGRADE_STEP);
                }
                writes.announced(Some(pause));
                self.shared.change(|state, _| {
                    state.topology.described(&self.name, &description);
                    if let Some(known) = state.topology.servers.get_mut(&self.name) {
                        known.views.announced(views);
                    }
                });
            }
            kind::FRESHNESS => {
                let freshness = ServerFreshness::decode(body.clone()).ok_or_else(bad)?;
                self.shared.note_report(&self.name, freshness);
                // A former source's gate stays closed until it is the source again.
                if freshness.source && freshness.serving && !writes.is_on() && writes.gate.open() {
                    self.shared.change(|_, _| ());
                }
                if let Some(Waiting::ServerFreshness(asker)) = waiting.remove(&freshness.answers) {
                    // The caller may have timed out. Likewise below.
                    let _ = asker.send(freshness);
                }
            }
            kind::NAMED => {
                let names = decode_names(body.clone()).ok_or_else(bad)?;
                self.shared.named(names);
            }
            kind::CLOSED | kind::FOUND => {
                let (number, timestamp) = decode_answer(body).ok_or_else(bad)?;
                if let Some(Waiting::Timestamp(asker)) = waiting.remove(&number) {
                    let _ = asker.send(timestamp);
                }
            }
            kind::VOTE => {
                let vote: Vote = message.json()?;
                if let Some(Waiting::Vote(asker)) = waiting.remove(&vote.number) {
                    let _ = asker.send(vote);
                }
            }
            _ => return Err(bad()),
        }
        Ok(())
    }
}

async fn send(
    to: &mut wire::Sender,
    ask: AgentRequest,
    number: u64,
    waiting: &mut BTreeMap<u64, Waiting>,
) -> Result<(), wire::Error> {
    waiting.retain(|_, waiting| match waiting {
        Waiting::ServerFreshness(asker) => !asker.is_closed(),
        Waiting::Timestamp(asker) => !asker.is_closed(),
        Waiting::Vote(asker) => !asker.is_closed(),
    });
    let plain = number.to_le_bytes();
    match ask {
        AgentRequest::ServerFreshness(asker) => {
            waiting.insert(number, Waiting::ServerFreshness(asker));
            to.send(kind::ASK, &[&plain]).await
        }
        AgentRequest::Close(asker) => {
            waiting.insert(number, Waiting::Timestamp(asker));
            to.send(kind::CLOSE, &[&plain]).await
        }
        AgentRequest::Poll(asker) => {
            waiting.insert(number, Waiting::Vote(asker));
            to.send(kind::POLL, &[&plain]).await
        }
        AgentRequest::Find(gtid, asker) => {
            waiting.insert(number, Waiting::Timestamp(asker));
            to.send(kind::FIND, &[&encode_find(number, &gtid)]).await
        }
        AgentRequest::Confirm(asker) => {
            waiting.insert(number, Waiting::Timestamp(asker));
            to.send(kind::CONFIRM, &[&plain]).await
        }
        AgentRequest::Show(timestamp) => {
            to.send(kind::SHOW, &[&timestamp.bits().to_le_bytes()]).await
        }
    }
}
