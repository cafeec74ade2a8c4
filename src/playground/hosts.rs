//! Runs processes in network namespaces that the caller has created and connected, so that network links between them
//! can be cut. Without any, everything is at 127.0.0.1.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::process::Command;

use anyhow::{Result, bail};

use super::ports::Reserved;

/// One `--host` option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// A member, coordinator, router or etcd node.
    name: String,
    address: Ipv4Addr,
    /// The process that holds the namespace.
    pid: u32,
}

impl Host {
    /// Parses `NAME=ADDRESS@PID`.
    pub fn parse(text: &str) -> Result<Host, String> {
        let parts = text.split_once('=').and_then(|(name, at)| Some((name, at.split_once('@')?)));
        let host = parts.and_then(|(name, (address, pid))| {
            Some(Host {
                name: name.to_owned(),
                // The playground's HTTP has no authentication, so it is on loopback only.
                address: address.parse().ok().filter(Ipv4Addr::is_loopback)?,
                pid: pid.parse().ok()?,
            })
        });
        host.ok_or_else(|| "expected NAME=127.X.Y.Z@PID".to_owned())
    }
}

#[derive(Debug, Default)]
pub struct Hosts(BTreeMap<String, Host>);

impl Hosts {
    /// The last one given for a name counts.
    pub fn new(hosts: &[Host]) -> Hosts {
        Hosts(hosts.iter().map(|host| (host.name.clone(), host.clone())).collect())
    }

    /// Fails if a host's name is not one of `names`.
    pub(crate) fn belong_to(&self, names: &[String]) -> Result<()> {
        match self.0.keys().find(|name| !names.contains(name)) {
            Some(name) => {
                bail!("--host {name}: no such process; the processes are: {}", names.join(" "))
            }
            None => Ok(()),
        }
    }

    /// Takes a port for a process of `name`. Ports are unique across all hosts.
    pub fn take(&self, name: &str, ports: &mut Reserved) -> Result<SocketAddrV4> {
        let address = self.0.get(name).map_or(Ipv4Addr::LOCALHOST, |host| host.address);
        Ok(SocketAddrV4::new(address, ports.take()?))
    }

    /// The command that runs `command` on the host of the process `name`: that of its member, if it is an agent.
    pub fn within(&self, name: &str, command: Command) -> Command {
        let member = name.strip_suffix("-agent").unwrap_or(name);
        let Some(host) = self.0.get(member) else { return command };
        let mut within = Command::new("nsenter");
        within.arg(format!("--net=/proc/{}/ns/net", host.pid));
        // `nsenter` execs the program, so signals reach it.
        within.arg(command.get_program()).args(command.get_args());
        within
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_and_its_agent_share_a_host() {
        let host = Host::parse("s1=127.7.0.1@42").expect("a host");
        let hosts = Hosts::new(&[host]);
        for (name, program) in [("s1", "nsenter"), ("s1-agent", "nsenter"), ("s2", "sleep")] {
            let command = hosts.within(name, Command::new("sleep"));
            assert_eq!(command.get_program(), program, "{name}");
        }
        let mut ports = Reserved::default();
        let mut take = |name| *hosts.take(name, &mut ports).expect("a port").ip();
        assert_eq!((take("s1"), take("s2")), (Ipv4Addr::new(127, 7, 0, 1), Ipv4Addr::LOCALHOST));
    }

    #[test]
    fn an_invalid_host_is_refused() {
        for text in ["s1", "s1=127.0.0.1", "s1=127.0.0.1@", "s1=x@1", "s1=10.0.0.1@1"] {
            assert!(Host::parse(text).is_err(), "{text}");
        }
    }
}
