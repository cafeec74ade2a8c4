//! Turns the address that a process binds into one that a client can connect to.

use std::net::{SocketAddr, ToSocketAddrs};

use plimsoll_node::config::{CoordinatorConfig, Listeners};

/// The address, if it is `0.0.0.0:PORT` or `[::]:PORT`.
fn wildcard(address: &str) -> Option<SocketAddr> {
    address.parse().ok().filter(|bound: &SocketAddr| bound.ip().is_unspecified())
}

/// `bound`, with a wildcard replaced by the loopback address.
pub fn dialable(bound: &str) -> String {
    match wildcard(bound) {
        Some(SocketAddr::V4(bound)) => format!("127.0.0.1:{}", bound.port()),
        Some(SocketAddr::V6(bound)) => format!("[::1]:{}", bound.port()),
        None => bound.to_owned(),
    }
}

/// `http`, with a wildcard replaced by the host of `wire`, another address of the same process.
pub fn of_member(http: &str, wire: &str) -> String {
    match (wildcard(http), plimsoll_node::address::split(wire)) {
        (Some(bound), Some((host, _))) if wildcard(wire).is_none() => {
            plimsoll_node::address::join(host, bound.port())
        }
        _ => dialable(http),
    }
}

/// The HTTP addresses to try for a role on this host. The host of `listen` comes first, because a
/// certificate is more likely to name it than the loopback address.
pub fn on_this_host(role: &Listeners) -> Vec<String> {
    let mut addresses = vec![of_member(&role.http, &role.listen), dialable(&role.http)];
    addresses.dedup();
    addresses
}

/// Whether every socket that `address` can reach is one of `known`.
pub fn is_among(address: &str, known: &[String]) -> bool {
    if known.iter().any(|one| one.eq_ignore_ascii_case(address)) {
        return true;
    }
    let resolve = |address: &str| address.to_socket_addrs().into_iter().flatten();
    let sockets: Vec<SocketAddr> = resolve(&dialable(address)).collect();
    // Only a known address with the same port can match, so the others need no DNS query.
    let is_known = |socket: &SocketAddr| {
        let port = format!(":{}", socket.port());
        let candidates = known.iter().filter(|one| one.ends_with(&port));
        candidates.flat_map(|one| resolve(one)).any(|one| one == *socket)
    };
    !sockets.is_empty() && sockets.iter().all(is_known)
}

/// The dashboard's URL.
pub(crate) fn dashboard(coordinator: &CoordinatorConfig) -> String {
    let scheme = coordinator.access.scheme();
    format!("{scheme}://{}/", of_member(&coordinator.http, &coordinator.listen))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_takes_the_host_of_the_wire_address() {
        for (http, wire, expected) in [
            ("0.0.0.0:2", "db1:1", "db1:2"),
            ("[::]:2", "[fd00::1]:1", "[fd00::1]:2"),
            ("0.0.0.0:2", "0.0.0.0:1", "127.0.0.1:2"),
            ("[::]:2", "0.0.0.0:1", "[::1]:2"),
            ("admin.db1:2", "db1:1", "admin.db1:2"),
        ] {
            assert_eq!(of_member(http, wire), expected);
        }
        let role = Listeners { listen: "db1:1".to_owned(), http: "0.0.0.0:2".to_owned() };
        assert_eq!(on_this_host(&role), ["db1:2", "127.0.0.1:2"]);
    }

    #[test]
    fn an_address_is_known_only_with_the_same_host_and_port() {
        let known = ["127.0.0.1:7101".to_owned(), "[::1]:7102".to_owned()];
        for address in ["127.0.0.1:7101", "0.0.0.0:7101", "[0:0::1]:7102"] {
            assert!(is_among(address, &known), "{address}");
        }
        for address in ["127.0.0.1:7102", "127.0.0.2:7101", "127.0.0.1:7101@127.0.0.2:1", ""] {
            assert!(!is_among(address, &known), "{address}");
        }
    }
}
