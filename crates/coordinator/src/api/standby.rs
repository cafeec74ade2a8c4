//! Serves agents and routers on a standby: names the leader, and relays to it on request.

use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::wire::{self, Connection, Identity, Peer, PeerRole, Receiver, Sender};
use plimsoll_replication::report::{
    ANSWER, Answer, LEADER_WITHIN, MAX_BODY, REDIRECT, RELAY, Redirect, Relay, Reply, Request,
};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::info;

use super::SILENCE;
use crate::leader::term::Leadership;
use crate::managed::Peers;

#[derive(Clone)]
pub(crate) struct Standby {
    pub identity: Identity,
    pub leaderships: watch::Receiver<Leadership>,
    /// With a managed etcd.
    pub peers: Option<Peers>,
}

impl Standby {
    /// `why` says that this coordinator does not lead.
    pub(super) async fn answer(&self, connection: Connection, why: Coded) {
        let peer = connection.peer().clone();
        let (sender, receiver) = connection.split();
        let (mut sender, mut receiver) =
            (sender.with_deadline(SILENCE), receiver.with_limit(MAX_BODY));
        let redirect = self.redirect();
        match &redirect {
            Some(redirect) => drop(sender.send_json(REDIRECT, redirect).await),
            None if peer.role == PeerRole::Router => return,
            None => {}
        }
        let leader = redirect.and_then(|redirect| redirect.leader);
        let Ok(Ok(Some(message))) = timeout(SILENCE, receiver.next()).await else { return };
        if message.kind == RELAY {
            // Only to the leader that is known here, and in one hop.
            if let Ok(Relay { leader: wanted, peer: None }) = message.json()
                && Some(&wanted) == leader.as_ref()
            {
                self.relay(wanted, &peer, (sender, receiver)).await;
            }
        } else if let Ok(Request { id, .. }) = message.json() {
            // With any other code, an agent would report that it was rejected.
            let code = if why.code == Code::STANDING_BY { why.code } else { Code::ETCD };
            drop(
                sender
                    .send_json(
                        ANSWER,
                        &Answer { id, reply: Reply::Refused { code, reason: why.text } },
                    )
                    .await,
            );
        }
    }

    fn redirect(&self) -> Option<Redirect> {
        if let Some(peers) = &self.peers {
            return Some(peers.redirect());
        }
        let leader = self.leaderships.borrow().leader()?.listen.clone();
        let is_wildcard =
            leader.parse().is_ok_and(|address: std::net::SocketAddr| address.ip().is_unspecified());
        (!is_wildcard).then(|| Redirect { leader: Some(leader), coordinators: Vec::new() })
    }

    async fn relay(
        &self,
        leader: String,
        peer: &Peer,
        (to_peer, from_peer): (Sender, Receiver),
    ) -> Option<()> {
        let identity = self.identity.on_behalf_of(peer);
        let connecting = wire::connect(&leader, &identity, PeerRole::Coordinator, LEADER_WITHIN);
        let (mut to_leader, from_leader) = connecting.await.ok()?.split();
        info!(peer = peer.name, leader, "relaying for a peer that cannot reach the leader");
        if peer.role == PeerRole::Router {
            to_leader.send_json(RELAY, &Relay { leader, peer: Some(peer.address) }).await.ok()?;
        }
        tokio::select! {
            ended = forward(from_peer, to_leader.with_deadline(SILENCE)) => ended,
            ended = forward(from_leader.with_limit(MAX_BODY), to_peer) => ended,
        }
    }
}

async fn forward(mut from: Receiver, mut to: Sender) -> Option<()> {
    loop {
        let message = timeout(SILENCE, from.next()).await.ok()?.ok()??;
        to.send(message.kind, &[&message.body]).await.ok()?;
    }
}
