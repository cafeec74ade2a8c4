//! How the agent checks a server's disks: a write of its own, and the directories that need space.

use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};

use plimsoll_mysql::server::{self, Session, Variables};
use plimsoll_node::config::ServerConfig;

use crate::health::disk_space;

/// For a session that writes no binlog and waits a second for a lock.
pub(crate) const CANARY: &str =
    "INSERT INTO plimsoll.canary VALUES (1, 1) ON DUPLICATE KEY UPDATE writes = writes + 1";
/// The columns that [`directories`] reads.
pub(crate) const DIRECTORIES: &str =
    "@@hostname AS hostname, @@datadir AS datadir, @@log_bin_basename AS log_bin_basename";

/// Those of the data and the binlog, or none if the server is on another host.
pub(crate) async fn directories(server: &ServerConfig, settings: &Variables) -> Vec<PathBuf> {
    let is_local = is_on_this_host(server, settings.get("hostname")).await;
    let path = |name| settings.get(name).filter(|_| is_local).map(Path::new);
    let binlogs = path("log_bin_basename").and_then(Path::parent);
    path("datadir").into_iter().chain(binlogs).map(Path::to_owned).collect()
}

/// As [`directories`].
pub(crate) async fn read_directories(
    server: &ServerConfig,
    session: &mut Session,
) -> Result<Vec<PathBuf>, server::Error> {
    let settings = session.named_rows(format!("SELECT {DIRECTORIES}")).await?.pop();
    Ok(directories(server, &settings.unwrap_or_default()).await)
}

/// Says which of the server's disks is full.
pub(crate) async fn full_disk(
    server: &ServerConfig,
    session: &mut Session,
) -> Result<Option<String>, server::Error> {
    Ok(disk_space::check(read_directories(server, session).await?).await.err())
}

/// `hostname` is the server's. A local address alone may be a tunnel or a container's port, and a name alone may be `localhost`.
pub(crate) async fn is_on_this_host(server: &ServerConfig, hostname: Option<&str>) -> bool {
    hostname == Some(&plimsoll_node::address::host_name())
        && (server.socket().is_some() || is_own_address(&server.host).await)
}

async fn is_own_address(host: &str) -> bool {
    let is_own = |address: &IpAddr| address.is_loopback() || UdpSocket::bind((*address, 0)).is_ok();
    host == "localhost"
        || plimsoll_node::dns::resolve(host).await.is_ok_and(|all| all.iter().any(is_own))
}
