//! The address at which other hosts reach this one.

use std::net::{IpAddr, TcpListener, ToSocketAddrs, UdpSocket};

use plimsoll_node::address;
use plimsoll_node::config::check_address;

use crate::explain::Coded;
use crate::server::Variables;
use crate::setup::host_refused;

/// An address of this host, and how the configuration names it.
#[derive(Debug, Clone)]
pub(crate) struct Address {
    pub host: String,
    pub ip: IpAddr,
}

impl Address {
    pub fn of(ip: IpAddr) -> Address {
        Address { host: ip.to_string(), ip }
    }

    /// The value of `--address`.
    pub fn named(host: &str) -> Result<Address, Coded> {
        let host = host.trim_matches(['[', ']']);
        let refused = |why: &str| Err(host_refused(format!("--address {host:?} {why}")));
        if check_address(&address::join(host, 1)).is_err() {
            return refused("is not an IP address or host name; give it without a port");
        }
        let Some(ip) = local_ip(host).filter(|ip| !ip.is_unspecified()) else {
            return refused("is not an address of this host");
        };
        if ip.is_loopback() && host != "localhost" && host.parse::<IpAddr>().is_err() {
            return refused("resolves to a loopback address here; pass the IP address instead");
        }
        Ok(Address { host: host.to_owned(), ip })
    }

    /// The host in a configured `host:port`, unless that is a wildcard.
    pub fn of_listener(listen: &str) -> Address {
        Address::named(address::host(listen)).unwrap_or_else(|_| Address::detect())
    }

    /// An address of the default route's interface, or else of any interface; IPv4 first.
    pub fn detect() -> Address {
        let routes = procfs::net::route().unwrap_or_default();
        let default = routes.iter().find(|route| route.destination.is_unspecified());
        let default = default.map(|route| route.iface.as_str());
        let interfaces = if_addrs::get_if_addrs().unwrap_or_default().into_iter();
        let best = interfaces
            .filter(|one| !one.is_loopback() && !one.is_link_local())
            .min_by_key(|one| (Some(one.name.as_str()) != default, one.ip().is_ipv6()));
        Address::of(best.map_or(IpAddr::from([127, 0, 0, 1]), |one| one.ip()))
    }

    pub fn with_port(&self, port: u16) -> String {
        address::join(&self.host, port)
    }

    /// Fails unless `count` ports from `first` on are free. `flag` chooses others.
    pub fn check_ports(&self, first: u16, count: u16, flag: &str) -> Result<(), Coded> {
        (first..=first + (count - 1)).try_for_each(|port| {
            TcpListener::bind((self.ip, port)).map(drop).map_err(|error| {
                let address = self.with_port(port);
                host_refused(format!("cannot listen on {address} ({error}); pass {flag}"))
            })
        })
    }
}

pub(crate) fn resolve(host: &str) -> impl Iterator<Item = IpAddr> + use<> {
    (host, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip())
}

/// The first address of `host` that belongs to this host: only those can be bound.
pub(crate) fn local_ip(host: &str) -> Option<IpAddr> {
    resolve(host).find(|ip| UdpSocket::bind((*ip, 0)).is_ok())
}

/// Whether a server with these variables accepts TCP connections at `ip`.
pub(crate) fn server_listens(variables: &Variables, ip: IpAddr) -> bool {
    let covers = |bound: &str| match bound.trim() {
        "" | "*" | "::" => true,
        "0.0.0.0" => ip.is_ipv4(),
        host => resolve(host).any(|bound| bound == ip),
    };
    !variables.is_on("skip_networking")
        && variables.get("bind_address").unwrap_or_default().split(',').any(covers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bind_address_decides_where_a_server_listens() {
        for (bound, ip, listens) in [
            ("127.0.0.1", "10.0.0.1", false),
            ("127.0.0.1,10.0.0.1", "10.0.0.1", true),
            ("0.0.0.0", "2001:db8::1", false),
            ("*", "2001:db8::1", true),
            ("", "10.0.0.1", true),
        ] {
            let variables = Variables::from_iter([("bind_address", bound)]);
            assert_eq!(server_listens(&variables, ip.parse().unwrap()), listens, "{bound} {ip}");
        }
    }

    #[test]
    fn only_a_single_address_of_this_host_is_accepted() {
        assert_eq!(Address::named("127.0.0.1").unwrap().with_port(7), "127.0.0.1:7");
        for bad in ["", "0.0.0.0", "127.0.0.1:7001", "a b", "192.0.2.77"] {
            assert!(Address::named(bad).is_err(), "{bad}");
        }
    }
}
