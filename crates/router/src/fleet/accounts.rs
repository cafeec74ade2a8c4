//! Asks an agent how the accounts with some name authenticate.

use std::time::Duration;

use plimsoll_node::freshness::message::{self, Accounts};
use plimsoll_node::wire::{self, Identity, PeerRole};
use plimsoll_replication::ship::message::kind::INQUIRY;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::Fleet;

/// For each agent, before the next is asked.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Each lookup is a login of the agent at its server, and any client can cause one.
const LOOKUPS_MAX: usize = 2;

#[derive(Debug)]
pub(super) struct Lookups {
    identity: Identity,
    turns: Semaphore,
}

impl Fleet {
    /// Asks the source's agent first, since replicas may lag. `None` if no agent answers.
    pub(crate) async fn accounts(&self, user: &str) -> Option<Accounts> {
        let lookups = self.lookups.as_ref()?;
        let _turn = lookups.turns.acquire().await.ok()?;
        let source = self.source().ok().map(|source| source.name);
        let mut agents: Vec<(bool, String)> = {
            let (state, now) = (self.shared.state(), Instant::now());
            let usable =
                state.picture.servers.iter().filter(|(_, known)| known.usable(now).is_some());
            usable
                .map(|(name, known)| (source.as_ref() != Some(name), known.listen.clone()))
                .collect()
        };
        agents.sort();
        for (_, address) in agents {
            let answer = timeout(ANSWER_WITHIN, Box::pin(lookups.ask_agent(&address, user))).await;
            if let Ok(Some(accounts)) = answer {
                return Some(accounts);
            }
        }
        None
    }
}

impl Lookups {
    pub fn new(router: &Identity) -> Lookups {
        Lookups { identity: router.in_role(PeerRole::Client), turns: Semaphore::new(LOOKUPS_MAX) }
    }

    /// On a connection of its own, which an older agent may close.
    async fn ask_agent(&self, address: &str, user: &str) -> Option<Accounts> {
        let connection =
            wire::connect(address, &self.identity, PeerRole::Member, ANSWER_WITHIN).await;
        let (mut to, from) = connection.ok()?.split();
        to.send_json(INQUIRY, &json!({ "accounts": { "user": user } })).await.ok()?;
        from.with_limit(message::LIMIT).next().await.ok()??.json().ok()
    }
}
