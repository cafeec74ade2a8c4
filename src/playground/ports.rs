//! Free TCP ports on the loopback address.
//!
//! They are taken from below the range that the kernel gives to outgoing connections: a port that was free once stays
//! free while a child is down between a kill and its restart. Other playgrounds keep off it, too: each port has an
//! abstract socket of its name, which is closed when the process ends.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use anyhow::{Result, bail};
use rand::RngExt;

/// Below this live the well-known services of the machine.
const LOWEST: u16 = 10_000;
/// If the kernel's own range reaches down too far, at least this much above `LOWEST` is used anyway.
const SPAN_MIN: u16 = 5_000;

/// Ports that are held until their users start.
#[derive(Debug, Default)]
pub struct Reserved {
    held: BTreeMap<u16, TcpListener>,
    /// Kept also when the port is released.
    claims: Vec<UnixDatagram>,
}

impl Reserved {
    /// Takes one more free port and holds it.
    pub fn take(&mut self) -> Result<u16> {
        let highest = ephemeral_start().unwrap_or(32_768).max(LOWEST + SPAN_MIN);
        for _ in 0..10_000 {
            let port = rand::rng().random_range(LOWEST..highest);
            let Ok(claim) = claim(port) else { continue };
            if let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
                self.held.insert(port, listener);
                self.claims.push(claim);
                return Ok(port);
            }
        }
        bail!("no free TCP port between {LOWEST} and {highest} on 127.0.0.1")
    }

    /// Releases ports just before their process starts.
    pub fn release(&mut self, ports: &[u16]) {
        self.held.retain(|port, _| !ports.contains(port));
    }
}

/// Fails where this playground or another one has the port.
fn claim(port: u16) -> std::io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("plimsoll-port-{port}"))?)
}

fn ephemeral_start() -> Option<u16> {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    text.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn held_ports_differ_and_can_be_had_after_release() {
        let mut reserved = Reserved::default();
        let ports: Vec<u16> = (0..40).map(|_| reserved.take().expect("a port")).collect();
        let mut distinct = ports.clone();
        distinct.sort_unstable();
        distinct.dedup();
        assert_eq!(distinct.len(), ports.len());
        assert!(TcpListener::bind((Ipv4Addr::LOCALHOST, ports[0])).is_err());
        reserved.release(&ports[..1]);
        assert!(TcpListener::bind((Ipv4Addr::LOCALHOST, ports[0])).is_ok());
        assert!(claim(ports[0]).is_err(), "no other playground takes it");
    }
}
