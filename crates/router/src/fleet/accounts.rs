//! Asks an agent for the accounts with some name.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use plimsoll_mysql::access::{Accounts, Spare};
use plimsoll_node::freshness::message;
use plimsoll_node::wire::{self, Identity, PeerRole, Receiver, Sender};
use plimsoll_replication::ship::message::kind::INQUIRY;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{Fleet, Target};

/// For each agent, before the next is asked.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Each lookup is a query of the agent at its server, and any client can cause one.
const LOOKUPS_MAX: usize = 2;

#[derive(Debug)]
pub(super) struct Lookups {
    pub identity: Identity,
    turns: Semaphore,
    /// With the agent's address.
    spare: Spare<(String, (Sender, Receiver))>,
}

impl Fleet {
    /// The accounts for this `client`, and for the router. Asks only the agent of the server `at`, or else the source's
    /// first, since replicas may lag. `None` if no agent answers.
    pub(crate) async fn accounts(
        &self,
        user: &str,
        client: Option<IpAddr>,
        at: Option<&Target>,
    ) -> Option<Accounts> {
        let lookups = self.lookups.as_ref()?;
        let _turn = lookups.turns.acquire().await.ok()?;
        let source = self.source().ok().map(|source| source.name);
        let mut servers = self.targets();
        servers
            .retain(|(server, is_usable)| *is_usable && at.is_none_or(|at| at.name == server.name));
        servers.sort_by_key(|(server, _)| source.as_ref() != Some(&server.name));
        for (server, _) in servers {
            let listen = self
                .shared
                .state()
                .topology
                .servers
                .get(&server.name)
                .map(|known| known.listen.clone());
            let Some(listen) = listen else { continue };
            let own = loopback_to(&server);
            let addresses =
                [client, own.or(Some(Ipv4Addr::LOCALHOST.into()))].into_iter().flatten().collect();
            let answer =
                timeout(ANSWER_WITHIN, Box::pin(lookups.ask_agent(&listen, user, addresses))).await;
            if let Ok(Some(mut accounts)) = answer {
                // Otherwise the server sees the router as its agent does, also behind NAT.
                accounts.list.iter_mut().for_each(|list| list.asker = own.or(list.asker));
                return Some(accounts);
            }
        }
        None
    }
}

/// The router's address as a server on the same host sees it.
fn loopback_to(server: &Target) -> Option<IpAddr> {
    match server.host.parse::<IpAddr>() {
        Ok(address) if address.is_ipv6() => address.is_loopback().then_some(address),
        Ok(address) => address.is_loopback().then_some(Ipv4Addr::LOCALHOST.into()),
        Err(_) => (server.host == "localhost").then_some(Ipv4Addr::LOCALHOST.into()),
    }
}

impl Lookups {
    pub fn new(router: &Identity) -> Lookups {
        Lookups {
            identity: router.in_role(PeerRole::Client),
            turns: Semaphore::new(LOOKUPS_MAX),
            spare: Spare::default(),
        }
    }

    /// Uses a separate connection, which an older agent may close.
    async fn ask_agent(
        &self,
        address: &str,
        user: &str,
        addresses: Vec<IpAddr>,
    ) -> Option<Accounts> {
        let inquiry = json!({ "accounts": { "user": user, "addresses": addresses } });
        let ask = async |(mut to, mut from): (Sender, Receiver)| {
            to.send_json(INQUIRY, &inquiry).await.ok()?;
            let accounts = from.next().await.ok()??.json().ok()?;
            self.spare.keep((address.to_owned(), (to, from)));
            Some(accounts)
        };
        if let Some((_, kept)) = self.spare.take().filter(|(agent, _)| agent == address)
            && let Some(accounts) = ask(kept).await
        {
            return Some(accounts);
        }
        let connection =
            wire::connect(address, &self.identity, PeerRole::Member, ANSWER_WITHIN).await;
        let (to, from) = connection.ok()?.split();
        ask((to, from.with_limit(message::LIMIT))).await
    }
}
