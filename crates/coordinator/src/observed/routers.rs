//! The routers that report to this leader, and those that have failed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_replication::report::RouterPorts;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// A router whose link to the leader is cut has found a relay by then.
const SILENT_AFTER: Duration = Duration::from_secs(8);
/// While another router works, the clients of a failed one have moved by then.
const FORGET_AFTER: Duration = Duration::from_secs(300);
/// A running router has found a new leader by then.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(3);

/// A router in service, as a leader reports it to its standbys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownRouter {
    peer: SocketAddr,
    listen: Option<String>,
    #[serde(default)]
    member: Option<MemberName>,
    silent_seconds: u64,
}

#[derive(Debug, Default)]
pub struct Routers(BTreeMap<SocketAddr, Router>);

#[derive(Debug)]
pub struct Router {
    pub ports: RouterPorts,
    last_seen: Instant,
    pub connected: bool,
}

impl Routers {
    pub fn report(&mut self, peer: SocketAddr, ports: RouterPorts, now: Instant) {
        if ports.listen.is_some() {
            self.0.retain(|known, router| {
                let is_same = router.is((*known, peer), &ports);
                router.connected && !router.is_silent(now)
                    || !is_same && now - router.last_seen < FORGET_AFTER
            });
        }
        self.0.insert(peer, Router { ports, last_seen: now, connected: true });
    }

    /// Leaves out those that failed long ago, so that a restart of the leader retires them.
    pub fn for_successor(&self, now: Instant) -> Vec<KnownRouter> {
        self.0
            .iter()
            .filter(|(_, router)| router.ports.in_service && now - router.last_seen < FORGET_AFTER)
            .map(|(peer, router)| KnownRouter {
                peer: *peer,
                listen: router.ports.listen.clone(),
                member: router.ports.member.clone(),
                silent_seconds: (now - router.last_seen).as_secs(),
            })
            .collect()
    }

    /// Expects the routers that the previous leader knew `age` ago.
    pub fn inherit(&mut self, routers: Vec<KnownRouter>, age: Duration, now: Instant) {
        for KnownRouter { peer, listen, member, silent_seconds } in routers {
            let silent = Duration::from_secs(silent_seconds).min(FORGET_AFTER);
            // No router can report during an election.
            let silent = silent.max((silent + age).min(SILENT_AFTER - RECONNECTS_WITHIN));
            let ports = RouterPorts { listen, member, in_service: true, ..RouterPorts::default() };
            if !self.0.iter().any(|(known, router)| router.is((*known, peer), &ports)) {
                let last_seen = now.checked_sub(silent).unwrap_or(now);
                self.0.insert(peer, Router { ports, last_seen, connected: false });
            }
        }
    }

    pub fn disconnected(&mut self, peer: SocketAddr) {
        match self.0.get_mut(&peer) {
            Some(router) if router.ports.in_service => router.connected = false,
            _ => drop(self.0.remove(&peer)),
        }
    }

    pub fn all(&self) -> impl Iterator<Item = (&SocketAddr, &Router)> {
        self.0.iter()
    }

    /// Each router through which new clients cannot write, and why. While another works, one that has gone silent
    /// together with the member on its host is left to that member's alarm.
    pub fn problems(
        &self,
        now: Instant,
        is_live: impl Fn(&MemberName) -> bool,
    ) -> impl Iterator<Item = (&SocketAddr, &str)> {
        let one_works =
            self.all().any(|(_, router)| router.connected && router.problem(now).is_none());
        let lost_its_host = move |router: &Router| {
            router.is_silent(now)
                && router.ports.member.as_ref().is_some_and(|member| !is_live(member))
        };
        self.all()
            .filter(move |(_, router)| !(one_works && lost_its_host(router)))
            .filter_map(move |(peer, router)| Some((peer, router.problem(now)?)))
    }
}

impl Router {
    pub fn problem(&self, now: Instant) -> Option<&str> {
        let silent = "it does not report: it has crashed, hangs or is cut off";
        self.is_silent(now).then_some(silent).or(self.ports.problem.as_deref())
    }

    /// Whether this router, at the first address, is the one that reports `ports` from the second.
    fn is(&self, (own, other): (SocketAddr, SocketAddr), ports: &RouterPorts) -> bool {
        own.ip() == other.ip() && self.ports.listen == ports.listen
            || ports.member.is_some() && self.ports.member == ports.member
    }

    fn is_silent(&self, now: Instant) -> bool {
        self.ports.in_service && now - self.last_seen >= SILENT_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_misses_a_router_that_does_not_follow() {
        let ports = RouterPorts {
            listen: Some(":6446".into()),
            in_service: true,
            ..RouterPorts::default()
        };
        let (start, mut old) = (Instant::now(), Routers::default());
        old.report("10.0.0.1:1".parse().unwrap(), ports.clone(), start);
        for (silent, follows, problems) in [
            (Duration::ZERO, true, [0, 0]),
            (Duration::ZERO, false, [0, 1]),
            (SILENT_AFTER, false, [1, 1]),
            (FORGET_AFTER, false, [0, 0]),
        ] {
            let (mut new, now) = (Routers::default(), start + silent + SILENT_AFTER);
            if follows {
                new.report("10.0.0.1:2".parse().unwrap(), ports.clone(), now);
            }
            new.inherit(old.for_successor(start + silent), SILENT_AFTER, now);
            assert_eq!(
                [now, now + RECONNECTS_WITHIN].map(|at| new.problems(at, |_| true).count()),
                problems
            );
        }
    }

    #[test]
    fn the_router_of_a_lost_host_counts_only_if_no_other_works() {
        let ports = |member: &str| RouterPorts {
            listen: Some(":6446".into()),
            member: Some(MemberName::new(member).unwrap()),
            in_service: true,
            ..RouterPorts::default()
        };
        let (start, now) = (Instant::now(), Instant::now() + SILENT_AFTER);
        for (other, is_live, problems) in [
            (None, false, 1),
            (Some("db2"), true, 1),
            (Some("db2"), false, 0),
            (Some("db1"), true, 0),
        ] {
            let mut routers = Routers::default();
            routers.report("10.0.0.1:1".parse().unwrap(), ports("db1"), start);
            if let Some(member) = other {
                routers.report("10.0.0.2:1".parse().unwrap(), ports(member), now);
            }
            assert_eq!(routers.problems(now, |_| is_live).count(), problems, "{other:?} {is_live}");
        }
    }

    #[test]
    fn a_failed_router_counts_until_it_returns_or_another_has_long_taken_over() {
        let ports = |in_service| RouterPorts {
            listen: Some(":6446".into()),
            in_service,
            ..RouterPorts::default()
        };
        let (start, first) = (Instant::now(), "10.0.0.1:1".parse().unwrap());
        for (in_service, next, after, problems) in [
            (false, None, SILENT_AFTER, 0),
            (true, None, SILENT_AFTER / 2, 0),
            (true, None, FORGET_AFTER, 1),
            (true, Some("10.0.0.1:2"), SILENT_AFTER, 0),
            (true, Some("10.0.0.2:1"), SILENT_AFTER, 1),
            (true, Some("10.0.0.2:1"), FORGET_AFTER, 0),
        ] {
            let mut routers = Routers::default();
            routers.report(first, ports(in_service), start);
            routers.disconnected(first);
            if let Some(peer) = next {
                routers.report(peer.parse().unwrap(), ports(true), start + after);
            }
            assert_eq!(
                routers.problems(start + after, |_| true).count(),
                problems,
                "{in_service} {next:?} {after:?}"
            );
        }
    }
}
