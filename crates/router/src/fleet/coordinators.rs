//! The connection to a coordinator, which supplies the members and their agents' addresses.
//!
//! Without a coordinator the last view stays in use. The agents report everything else.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::Code;
use plimsoll_node::wire::Identity;
use plimsoll_replication::report::{
    Controls, CoordinatorList, REDIRECT, ROUTER_PORTS, Route, RouterPorts, VIEW, View, ViewMessage,
};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Shared;
use super::agents::{ASKS, Link};
use super::server::Server;

/// A coordinator sends a message every second, and counts as lost after this long without one.
const SILENCE: Duration = Duration::from_secs(5);
/// Pauses between rounds of attempts.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// An election is over by then.
const WARN_AFTER_ROUNDS: usize = 8;
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Follows the coordinators, and keeps a link to each agent that has a server.
pub(super) struct Following {
    pub coordinators: CoordinatorList,
    pub identity: Identity,
    pub ports: RouterPorts,
    /// From the last view.
    pub controls: watch::Sender<Controls>,
    pub shared: Arc<Shared>,
    /// By member: the agent's address, and a guard that ends the link when dropped.
    pub links: BTreeMap<MemberName, (String, DropGuard)>,
    /// Cancelled when the source turns out to be PostgreSQL.
    pub postgres: CancellationToken,
}

impl Following {
    /// Runs until `stop` is cancelled.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let (mut views, mut failures) = (self.controls.subscribe(), 0);
        while let Some(route) = self.coordinators.next_route() {
            let (address, identity) = (&route.address, self.identity.clone());
            let ended = tokio::select! {
                () = stop.cancelled() => return,
                () = Box::pin(route.until_relay_is_unneeded(identity)) => Err(anyhow::Error::msg(self.coordinators.leave_relay(&route))),
                ended = Box::pin(self.session(&route, &stop, &mut pause)) => ended,
            };
            let Err(why) = ended else { return };
            self.shared.reachability.source_works.send_replace(None);
            if views.borrow_and_update().has_changed() {
                self.coordinators.lost(&route);
                failures = 0;
            }
            failures += 1;
            if failures == WARN_AFTER_ROUNDS * self.coordinators.count() {
                tracing::warn!(code = %Code::NO_COORDINATOR, coordinator = address, why = why.to_string(),
                    "no coordinator is reachable; continuing without one");
            } else {
                tracing::debug!(address, why = why.to_string(), "no connection to a coordinator");
            }
            let ends_round = failures.is_multiple_of(self.coordinators.count());
            if ends_round && stop.run_until_cancelled(pause.wait()).await.is_none() {
                return;
            }
        }
    }

    async fn session(
        &mut self,
        route: &Route,
        stop: &CancellationToken,
        pause: &mut Backoff,
    ) -> anyhow::Result<()> {
        let connecting = self.coordinators.connect(route, &self.identity);
        let (to, mut from) = connecting.await?;
        let (mut to, mut stopping) =
            (to.with_deadline(SILENCE), self.shared.reachability.stopping.subscribe());
        loop {
            let message = tokio::select! {
                message = timeout(SILENCE, from.next()) => message.context("the coordinator is not responding")?,
                true = async { stopping.wait_for(|stopping| *stopping).await.is_ok() } => {
                    self.ports.in_service = false;
                    drop(to.send_json(ROUTER_PORTS, &self.ports).await);
                    // Closing with a view unread would reset the connection, and lose the message.
                    while let Ok(Some(_)) = from.next().await {}
                    return Ok(());
                }
            };
            let message = message?.context("the coordinator closed the connection")?;
            if message.kind == REDIRECT {
                self.coordinators.redirect(route, message.json()?);
                if route.is_relayed() {
                    continue;
                }
                bail!("the coordinator is a standby");
            }
            if message.kind != VIEW {
                bail!("message of unknown kind {}", message.kind);
            }
            let ViewMessage { view, controls, source_works, .. } =
                ViewMessage::decode(&message).map_err(anyhow::Error::msg)?;
            if view.log_format.is_postgres() {
                self.postgres.cancel();
                return Ok(());
            }
            pause.reset();
            self.shared.reachability.source_works.send_replace(Some(source_works));
            self.ports.problem = self.shared.reachability.report();
            to.send_json(ROUTER_PORTS, &self.ports).await?;
            let source = view.source.clone();
            self.coordinators.learn(&controls);
            for address in controls.servers.values().chain(controls.coordinators.values()) {
                plimsoll_node::dns::keep_resolved(address);
            }
            self.take(view, stop);
            self.shared.change(|state, _| state.topology.apply_controls(&source, &controls));
            self.controls.send_replace(controls);
        }
    }

    fn take(&mut self, view: View, stop: &CancellationToken) {
        let listen = |name: &MemberName| {
            let member = view.member(name).filter(|member| member.has_server);
            member.map(|member| member.listen.clone())
        };
        self.links.retain(|name, (address, _)| listen(name).as_ref() == Some(address));
        self.shared.change(|state, _| {
            if state.topology.follow_cluster(view.cluster) {
                (state.names, state.closed) = Default::default();
            }
            state.topology.given_up.clone_from(&view.given_up);
            state.topology.epoch = state.topology.epoch.max(view.epoch);
            state.topology.servers.retain(|name, _| self.links.contains_key(name));
        });
        for member in view.members.iter().filter(|member| member.has_server) {
            if self.links.contains_key(&member.member) {
                continue;
            }
            let (name, address) = (member.member.clone(), member.listen.clone());
            let (to_link, requests) = mpsc::channel(ASKS);
            let server = Arc::new(Server::new(name.clone(), to_link));
            self.shared.change(|state, now| state.topology.add(server, address.clone(), now));
            let term = stop.child_token();
            self.links.insert(name.clone(), (address.clone(), term.clone().drop_guard()));
            let (identity, shared) = (self.identity.clone(), self.shared.clone());
            tokio::spawn(Link { name, address, identity, shared, requests }.run(term));
        }
    }
}
