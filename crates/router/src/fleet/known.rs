//! Cluster-wide lookups for sessions: servers and tokens.

use std::time::Duration;

use plimsoll_node::token::Token;
use plimsoll_node::token_list;
use tokio::time::Instant;

use super::{Fleet, Target, Unserved};

/// If no timestamp is closed by then, a token is left unchanged.
const CLOSED_WITHIN: Duration = Duration::from_secs(5);

impl Fleet {
    /// Every server whose address is known, and whether it is in use.
    pub(crate) fn targets(&self) -> Vec<(Target, bool)> {
        let (state, now) = (self.shared.state(), Instant::now());
        let servers = state.topology.servers.values();
        servers
            .filter_map(|known| Some((known.target.clone()?, known.usable(now).is_some())))
            .collect()
    }

    /// Reads a token, or this cluster's entry in a list. `None` for a list without one, with which a read is strong.
    pub(crate) fn entry(&self, text: &str) -> Result<Option<Token>, Unserved> {
        let topology = &self.shared.state().topology;
        let cluster = topology.cluster.ok_or_else(|| topology.unknown(Instant::now()))?;
        Ok(token_list::entry(text, cluster, &topology.given_up)?)
    }

    /// What a read with this `request_token` must see: the token, and every commit that agents have reported. `None` for a
    /// token that is invalid or not known to be committed. Waiting for that one would block a pooled connection.
    pub(crate) fn for_request(&self, text: &str) -> Option<Token> {
        let token = self.entry(text).ok()??;
        let (topology, now) = (&self.shared.state().topology, Instant::now());
        // The replicas learn of a lost source's last commits only with the failover.
        let reported =
            topology.source(now).map_or_else(|| topology.most_applied(now), |_| topology.committed);
        let timestamp = token.timestamp.max(reported?);
        (Some(timestamp) <= topology.committed).then_some(Token { timestamp, ..token })
    }

    /// A token for everything committed so far.
    pub(crate) async fn latest(&self, deadline: Instant) -> Result<Option<Token>, Unserved> {
        Ok(self.token(self.closed_since(Instant::now(), deadline).await?))
    }

    /// The token, or one for everything committed so far if that is earlier.
    pub(crate) async fn at_most_now(&self, token: Token) -> Token {
        let now = Instant::now();
        let applied = self.shared.state().topology.most_applied(now);
        let can_ask = self.shared.shipper(now).is_some() && !self.log_is_stalled();
        if applied >= Some(token.timestamp) || !can_ask {
            return token;
        }
        let closed = self.closed_since(now, now + CLOSED_WITHIN).await.ok();
        let earlier = closed.filter(|closed| *closed < token.timestamp);
        earlier.and_then(|closed| self.token(closed)).unwrap_or(token)
    }
}
