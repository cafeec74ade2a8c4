//! Chooses the ports at which a new host takes clients: the binlog port and the router.

use std::net::Ipv4Addr;

use super::address::Address;
use crate::explain::Coded;
use crate::setup::{DEFAULT_AGENT_PORT, HostArgs, host_refused};
use crate::terminal::output::note;

const BINLOG_PORT: u16 = 7306;
/// As MySQL Router's.
pub(crate) const ROUTER_PORT: u16 = 6446;
/// How many further pairs of ports are tried for a member's router.
const ROUTER_ATTEMPTS: u16 = 10;

/// `router.listen` and `router.http`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RouterListeners {
    pub clients: String,
    pub http: String,
}

impl RouterListeners {
    /// At the host's address in the cluster and at the loopback address. Another address could admit clients that
    /// cannot reach the servers. Fails unless the ports are free; `flag` chooses others.
    pub fn check(address: &Address, port: u16, flag: &str) -> Result<RouterListeners, Coded> {
        let http = port
            .checked_add(1)
            .ok_or_else(|| host_refused(format!("the router needs the port after {flag} too")))?;
        address.check_ports(port, 2, flag)?;
        let mut clients = address.with_port(port);
        if !address.ip.is_loopback() {
            let loopback = Address::of(Ipv4Addr::LOCALHOST.into());
            loopback.check_ports(port, 1, flag)?;
            clients = format!("{clients},{}", loopback.with_port(port));
        }
        Ok(RouterListeners { clients, http: address.with_port(http) })
    }

    /// Where applications on other hosts connect.
    pub fn address(&self) -> &str {
        self.clients.split(',').next().unwrap_or_default()
    }
}

/// A default port, moved along with `--agent-port`.
fn moved(args: &HostArgs, default: u16) -> Option<u16> {
    let port = i32::from(default) + i32::from(args.agent_port) - i32::from(DEFAULT_AGENT_PORT);
    u16::try_from(port).ok().filter(|port| *port > 0)
}

/// Refuses `count` ports from `first` on if the agent has one of them.
fn check_not_the_agents(
    args: &HostArgs,
    (first, count): (u16, u16),
    flag: &str,
) -> Result<(), Coded> {
    if (first.saturating_sub(2)..first.saturating_add(count)).contains(&args.agent_port) {
        return Err(host_refused(format!("{flag} {first} needs one of the agent's three ports")));
    }
    Ok(())
}

/// Returns `agent.binlog.listen`. `by_default` is whether the cluster's members have binlog ports.
pub(crate) fn binlog(
    args: &HostArgs,
    address: &Address,
    by_default: bool,
) -> Result<Option<String>, Coded> {
    let check = |port: u16| {
        check_not_the_agents(args, (port, 1), "--binlog-port")?;
        address.check_ports(port, 1, "--binlog-port").map(|()| Some(address.with_port(port)))
    };
    match (args.binlog_port, moved(args, BINLOG_PORT).filter(|_| by_default)) {
        (Some(0), _) | (None, None) => Ok(None),
        (Some(port), _) => check(port),
        (None, Some(port)) => check(port).or_else(|taken| {
            note(format!("warning: this member gets no binlog port: {}", taken.text));
            Ok(None)
        }),
    }
}

/// The router beside a member's server. `by_default` is whether the cluster's members have routers.
pub(crate) fn router(
    args: &HostArgs,
    address: &Address,
    by_default: bool,
) -> Result<Option<RouterListeners>, Coded> {
    let check = |port: u16| {
        check_not_the_agents(args, (port, 2), "--router-port")?;
        RouterListeners::check(address, port, "--router-port").map(Some)
    };
    match args.router_port {
        Some(0) => Ok(None),
        Some(port) => check(port),
        None if !by_default => Ok(None),
        None => {
            let first = moved(args, ROUTER_PORT).unwrap_or(ROUTER_PORT);
            let further = (1..=ROUTER_ATTEMPTS).filter_map(|pair| first.checked_add(2 * pair));
            check(first)
                .or_else(|taken| further.map(check).find(Result::is_ok).unwrap_or(Err(taken)))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        host: HostArgs,
    }

    #[test]
    fn a_router_avoids_a_taken_port_unless_that_was_named() {
        let address = Address::of(Ipv4Addr::LOCALHOST.into());
        let other = TcpListener::bind((address.ip, 0)).unwrap();
        let taken = other.local_addr().unwrap().port();
        let choose = |flag: &str, port: u16| {
            router(&Line::parse_from(["init", flag, &port.to_string()]).host, &address, true)
        };
        let chosen = choose("--agent-port", taken + (DEFAULT_AGENT_PORT - ROUTER_PORT));
        assert_ne!(chosen.unwrap().unwrap().clients, address.with_port(taken));
        for refused in [taken, taken - 1, DEFAULT_AGENT_PORT - 1, DEFAULT_AGENT_PORT + 2, u16::MAX]
        {
            let refusal = choose("--router-port", refused).unwrap_err();
            assert!(refusal.text.contains("--router-port"), "{refused}: {refusal}");
        }
        assert_eq!(choose("--router-port", 0).unwrap(), None);
    }
}
