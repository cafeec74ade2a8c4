//! Asks the coordinators' wire ports for the leader's HTTP address.
//!
//! The leader sends its view to any peer that connects as a router; a standby may name the leader.
//! The handshake proves that both sides know the cluster secret, so the answer can be trusted.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use anyhow::{bail, ensure};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use plimsoll_node::config::ClusterConfig;
use serde::Deserialize;

use super::address::of_member;
use crate::cluster::{MemberName, causes};
use crate::report::{MAX_BODY, REDIRECT, Redirect};
use crate::wire::{self, Identity, PeerRole};

/// The leading coordinator.
pub struct Leader {
    /// Its wire address as configured, and as connected.
    wire: String,
    peer: SocketAddr,
    view: View,
}

/// The part of a view message that is needed here.
#[derive(Deserialize)]
struct View {
    source: Option<MemberName>,
    handover: Option<MemberName>,
    coordinator_http: String,
    members: Vec<Member>,
}

#[derive(Deserialize)]
struct Member {
    listen: String,
    http: Option<String>,
}

impl Leader {
    /// Asks all `addresses` at once, so that a dead coordinator causes no delay.
    pub fn find(
        cluster: &ClusterConfig,
        addresses: &[String],
        timeout: Duration,
    ) -> anyhow::Result<Leader> {
        let identity = Identity::new(cluster, PeerRole::Router, "command-line")?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let found = runtime.block_on(async {
            let ask = |address| Box::pin(ask(address, &identity, timeout));
            let mut answers: FuturesUnordered<_> =
                addresses.iter().map(String::as_str).map(ask).collect();
            let mut failures = Vec::new();
            while let Some(answer) = answers.next().await {
                match answer {
                    Ok(leader) => return Ok(leader),
                    Err(error) => failures.push(causes(error.as_ref())),
                }
            }
            bail!("{}", failures.join("; "))
        });
        // A DNS query for another coordinator may still be running.
        runtime.shutdown_background();
        found
    }

    /// The source, and the target of a switchover that is under way.
    pub fn roles(&self) -> Option<(MemberName, Option<MemberName>)> {
        Some((self.view.source.clone()?, self.view.handover.clone()))
    }

    /// Its HTTP address, as seen from this host.
    pub fn http(&self) -> anyhow::Result<String> {
        let (wire, http) = (&self.wire, self.view.coordinator_http.as_str());
        ensure!(
            !is_loopback(http) || is_this_host(self.peer.ip()),
            "the coordinator at {wire} serves HTTP only on its own host ({http}); run the command \
             there, or change its coordinator.http"
        );
        Ok(of_member(http, wire))
    }

    /// The HTTP addresses of the registered agents. Another host's loopback address is left out.
    pub fn agents(&self) -> impl Iterator<Item = String> {
        self.view.members.iter().filter_map(|member| {
            let http = of_member(member.http.as_deref()?, &member.listen);
            let local = is_loopback(&member.listen) && is_this_host(self.peer.ip());
            (local || !is_loopback(&http)).then_some(http)
        })
    }
}

/// A standby that redirects is asked again until the leader that it names answers.
async fn ask(address: &str, identity: &Identity, timeout: Duration) -> anyhow::Result<Leader> {
    let began = std::time::Instant::now();
    loop {
        let (peer, message) = first_message(address, identity, timeout).await?;
        if message.kind != REDIRECT {
            return Ok(Leader { wire: address.to_owned(), peer, view: message.json()? });
        }
        if let Some(wire) = message.json::<Redirect>()?.leader
            && let Ok((peer, message)) = first_message(&wire, identity, timeout).await
            && message.kind != REDIRECT
        {
            return Ok(Leader { wire, peer, view: message.json()? });
        }
        ensure!(began.elapsed() < timeout, "the coordinator at {address} knows no running leader");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn first_message(
    address: &str,
    identity: &Identity,
    timeout: Duration,
) -> anyhow::Result<(SocketAddr, wire::Message)> {
    let connection =
        Box::pin(wire::connect(address, identity, PeerRole::Coordinator, timeout)).await?;
    let peer = connection.peer().address;
    let (_sender, receiver) = connection.split();
    let mut receiver = receiver.with_limit(MAX_BODY);
    let Ok(Ok(Some(message))) = tokio::time::timeout(timeout, receiver.next()).await else {
        bail!("the coordinator at {address} is not the leader");
    };
    Ok((peer, message))
}

/// Whether `http` is a loopback address of a member that listens on another host. Here it is some other program's port.
pub fn is_foreign_loopback(http: &str, listen: &str) -> bool {
    let is_local =
        || listen.to_socket_addrs().is_ok_and(|mut all| all.any(|one| is_this_host(one.ip())));
    is_loopback(http) && !is_local()
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
}

/// Only an address of this host can be bound.
fn is_this_host(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Nothing connects to these addresses. 192.0.2.0/24 is reserved for documentation.
    fn leader(peer: &str, view: serde_json::Value) -> Leader {
        let view = serde_json::from_value(view).unwrap();
        Leader { wire: "c1:7100".to_owned(), peer: peer.parse().unwrap(), view }
    }

    #[test]
    fn another_hosts_loopback_address_is_never_used() {
        let members = json!([
            { "listen": "db1:7001", "http": "0.0.0.0:7002" },
            { "listen": "db2:7001", "http": "127.0.0.1:7002" },
            { "listen": "db3:7001", "http": null },
        ]);
        let view = json!({ "coordinator_http": "127.0.0.1:7101", "members": members });
        assert_eq!(leader("127.0.0.1:7100", view.clone()).http().unwrap(), "127.0.0.1:7101");
        let remote = leader("192.0.2.77:7100", view);
        assert!(remote.http().unwrap_err().to_string().contains("only on its own host"));
        assert_eq!(remote.agents().collect::<Vec<_>>(), ["db1:7002"]);
        assert!(is_foreign_loopback("127.0.0.1:7002", "192.0.2.77:7001"));
        assert!(!is_foreign_loopback("127.0.0.1:7002", "127.0.0.1:7001"));
        assert!(!is_foreign_loopback("192.0.2.77:7002", "192.0.2.77:7001"));
    }
}
