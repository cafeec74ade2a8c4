//! How an agent or router finds the leader: at the addresses that it knows, or through a standby.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use plimsoll_node::wire::{self, Identity, PeerRole, Receiver, Sender};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{Controls, MAX_BODY};

/// A standby to an agent or router, before it refuses them: [`Redirect`].
pub const REDIRECT: u8 = 69;

/// First message of an agent or router that cannot reach the leader, to a standby: [`Relay`].
pub const RELAY: u8 = 73;

/// A handshake that takes longer is tried elsewhere.
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
/// At a leader that a standby has named, and can relay to.
pub const LEADER_WITHIN: Duration = Duration::from_secs(1);
/// At a coordinator whose host may be gone, within [`JUST_LOST`] of losing a leader. The others are electing the next.
const RECONNECT_WITHIN: Duration = Duration::from_millis(300);
const JUST_LOST: Duration = Duration::from_secs(5);
/// How often a relayed connection checks whether it is still needed.
const DIRECT_EVERY: Duration = Duration::from_secs(15);
/// So many must succeed in a row. A link that loses packets lets a single handshake through.
const DIRECT_HANDSHAKES: u32 = 10;

/// Asks a standby to pass all further messages between the sender and the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relay {
    /// As the standby has named it.
    pub leader: String,
    /// From a standby to the leader: the router's own address.
    pub peer: Option<SocketAddr>,
}

/// Where the other coordinators listen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redirect {
    /// The leader, if the sender has just heard from it.
    pub leader: Option<String>,
    /// All that the sender knows.
    pub coordinators: Vec<String>,
}

/// One attempt to reach the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The coordinator to connect to.
    pub address: String,
    way: Way,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Way {
    InTurn,
    NamedBy(String),
    RelayTo(String),
}

impl Route {
    /// A standby sends its redirect before it relays.
    pub fn is_relayed(&self) -> bool {
        matches!(self.way, Way::RelayTo(_))
    }

    /// Returns when a relay has become unnecessary. It would be one more host that a failover depends on.
    pub async fn until_relay_is_unneeded(&self, identity: Identity) {
        let Way::RelayTo(leader) = &self.way else { return std::future::pending().await };
        loop {
            sleep(DIRECT_EVERY).await;
            let mut answers = 0;
            while wire::connect(leader, &identity, PeerRole::Coordinator, LEADER_WITHIN)
                .await
                .is_ok()
            {
                answers += 1;
                if answers == DIRECT_HANDSHAKES {
                    return;
                }
            }
        }
    }
}

/// The coordinators' addresses, in turn.
#[derive(Debug)]
pub struct CoordinatorList {
    configured: Vec<String>,
    /// Those that are not configured.
    learned: Vec<String>,
    last: Option<String>,
    /// Comes before the next turn.
    next: Option<Route>,
    /// When the last connection to a leader ended.
    lost_at: Option<Instant>,
    /// Those whose last connection was lost or failed.
    suspect: BTreeSet<String>,
}

impl CoordinatorList {
    /// Starts with the first of `configured`.
    pub fn new(configured: Vec<String>) -> CoordinatorList {
        CoordinatorList {
            configured,
            learned: Vec::new(),
            last: None,
            next: None,
            lost_at: None,
            suspect: BTreeSet::new(),
        }
    }

    /// How many attempts make a round.
    pub fn count(&self) -> usize {
        self.configured.len() + self.learned.len()
    }

    /// `None` if the list is empty.
    pub fn next_route(&mut self) -> Option<Route> {
        if let Some(route) = self.next.take() {
            return Some(route);
        }
        let all = self.configured.iter().chain(&self.learned);
        let after_last = all.clone().skip_while(|one| Some(*one) != self.last.as_ref()).skip(1);
        self.last = after_last.chain(all).next().cloned();
        Some(Route { address: self.last.clone()?, way: Way::InTurn })
    }

    /// Connects, and asks for the relay if `route` needs one.
    pub async fn connect(
        &mut self,
        route: &Route,
        identity: &Identity,
    ) -> Result<(Sender, Receiver), wire::Error> {
        let within = self.time_limit(route);
        let connection =
            wire::connect(&route.address, identity, PeerRole::Coordinator, within).await;
        let (mut sender, receiver) = connection.inspect_err(|_| self.unreachable(route))?.split();
        self.suspect.remove(&route.address);
        if let Way::RelayTo(leader) = &route.way {
            sender.send_json(RELAY, &Relay { leader: leader.clone(), peer: None }).await?;
        }
        Ok((sender, receiver.with_limit(MAX_BODY)))
    }

    fn time_limit(&self, route: &Route) -> Duration {
        let in_election = self.lost_at.is_some_and(|at| at.elapsed() < JUST_LOST);
        match route.way {
            _ if in_election && self.suspect.contains(&route.address) => RECONNECT_WITHIN,
            Way::NamedBy(_) => LEADER_WITHIN,
            _ => CONNECT_WITHIN,
        }
    }

    fn unreachable(&mut self, route: &Route) {
        self.suspect.insert(route.address.clone());
        if let Way::NamedBy(standby) = &route.way {
            self.next =
                Some(Route { address: standby.clone(), way: Way::RelayTo(route.address.clone()) });
        }
    }

    /// Makes the leader the next route, after [`Route::until_relay_is_unneeded`]. Returns the reason to log.
    pub fn leave_relay(&mut self, route: &Route) -> String {
        if let Way::RelayTo(leader) = &route.way {
            self.suspect.remove(leader);
            self.next =
                Some(Route { address: leader.clone(), way: Way::NamedBy(route.address.clone()) });
        }
        "the leader is reachable again".to_owned()
    }

    /// A connection on which the leader had answered has ended.
    pub fn lost(&mut self, route: &Route) {
        self.lost_at = (self.count() > 1).then(Instant::now);
        self.suspect.insert(route.address.clone());
        // The others come first.
        self.last = Some(route.address.clone());
    }

    /// The leader's list replaces what was learned before.
    pub fn learn(&mut self, controls: &Controls) {
        self.learned.clear();
        self.add(controls.coordinators.values().cloned());
    }

    /// A standby may know only some.
    pub fn redirect(&mut self, from: &Route, Redirect { leader, coordinators }: Redirect) {
        self.add(coordinators);
        let leader = leader.filter(|_| from.way == Way::InTurn);
        self.next =
            leader.map(|address| Route { address, way: Way::NamedBy(from.address.clone()) });
    }

    fn add(&mut self, addresses: impl IntoIterator<Item = String>) {
        for address in addresses {
            if !self.configured.contains(&address) && !self.learned.contains(&address) {
                self.learned.push(address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_node::cluster::MemberName;

    use super::*;

    fn turns(list: &mut CoordinatorList, count: usize) -> String {
        (0..count).filter_map(|_| Some(list.next_route()?.address)).collect()
    }

    #[test]
    fn each_standby_is_asked_to_relay_to_an_unreachable_leader() {
        let mut list = CoordinatorList::new(["a", "b", "c"].map(String::from).to_vec());
        let mut tried = String::new();
        for _ in 0..7 {
            let route = list.next_route().unwrap();
            tried += &if route.is_relayed() {
                route.address.to_uppercase()
            } else {
                route.address.clone()
            };
            match route.address.as_str() {
                "b" => list.unreachable(&route),
                _ => list.redirect(
                    &route,
                    Redirect { leader: Some("b".into()), coordinators: Vec::new() },
                ),
            }
        }
        assert_eq!(tried, "abAbcbC");
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_host_does_not_delay_the_next_change_of_leader() {
        let mut list = CoordinatorList::new(["a", "b", "c"].map(String::from).to_vec());
        let [a, b, c] = [(); 3].map(|()| list.next_route().unwrap());
        list.lost(&b);
        sleep(JUST_LOST).await;
        assert_eq!(list.time_limit(&b), CONNECT_WITHIN);
        list.lost(&a);
        assert_eq!([&b, &c].map(|one| list.time_limit(one)), [RECONNECT_WITHIN, CONNECT_WITHIN]);
    }

    #[tokio::test]
    async fn a_relay_is_left_for_the_leader_with_the_time_that_the_trials_had() {
        let mut list = CoordinatorList::new(["a", "b", "c"].map(String::from).to_vec());
        let direct = Route { address: "c".into(), way: Way::NamedBy("a".into()) };
        list.unreachable(&direct);
        let relay = list.next_route().unwrap();
        list.leave_relay(&relay);
        list.lost(&relay);
        assert_eq!(list.time_limit(&direct), LEADER_WITHIN);
        assert_eq!(list.next_route(), Some(direct));
    }

    #[test]
    fn the_named_leader_is_next_and_configured_addresses_stay() {
        let mut list = CoordinatorList::new(vec!["a".into()]);
        assert_eq!(turns(&mut list, 2), "aa");
        let coordinators = ["a", "b", "c"].map(String::from).to_vec();
        let standby = list.next_route().unwrap();
        list.redirect(&standby, Redirect { leader: Some("c".into()), coordinators });
        assert_eq!(turns(&mut list, 4), "cbca");
        let coordinators = [(MemberName::new("m").unwrap(), "d".to_owned())].into();
        list.learn(&Controls { coordinators, ..Controls::default() });
        assert_eq!(turns(&mut list, 3), "dad");
        assert_eq!(CoordinatorList::new(Vec::new()).next_route(), None);
    }
}
