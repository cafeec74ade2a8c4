//! The cluster as a router sees it, for an operator.

use plimsoll_node::cluster::MemberName;
use schemars::JsonSchema;
use serde::Serialize;

/// A server's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "ServerRole")]
pub enum Role {
    /// Takes writes, or is about to.
    Source,
    /// Serves reads.
    Replica,
}

/// A database server, as the router sees it.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "Server")]
pub struct ServerStatus {
    /// Its member.
    pub name: MemberName,
    /// `host:port`, once its agent has reported it.
    pub address: Option<String>,
    /// `null` while its agent is unreachable.
    pub role: Option<Role>,
    /// The router can send statements to it.
    pub usable: bool,
    /// Why it is not usable.
    pub why_not: Option<String>,
    /// Its replication lag; `null` while its agent is unreachable.
    pub lag_seconds: Option<f64>,
    /// Reads that this router is running on it now.
    pub reads: u32,
    /// The recent duration of a read, including its rows.
    pub read_seconds: f64,
}
