//! Splits and joins `host:port`. An IPv6 host has brackets in an address, and none by itself.

use std::net::IpAddr;

/// `None` without a port.
pub fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}

/// All of `address` if it has no port.
pub fn host(address: &str) -> &str {
    split(address).map_or(address, |(host, _)| host)
}

pub fn port(address: &str) -> Option<u16> {
    split(address).map(|(_, port)| port)
}

pub fn join(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Without a lookup: a name other than `localhost` may lead elsewhere later.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// This host's name.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ip_addresses_are_written_as_the_standard_library_writes_them(ip: IpAddr, port: u16) {
            let (host, address) = (ip.to_string(), SocketAddr::new(ip, port).to_string());
            prop_assert_eq!(&join(&host, port), &address);
            prop_assert_eq!(split(&address), Some((host.as_str(), port)));
        }
    }
}
