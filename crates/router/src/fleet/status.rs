//! The cluster as a router sees it, for an operator.

use plimsoll_node::cluster::MemberName;
use schemars::JsonSchema;
use serde::Serialize;

/// What a server is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "ServerRole")]
pub enum Role {
    /// It takes writes, or is about to.
    Source,
    /// It serves reads.
    Replica,
}

/// One server.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "Server")]
pub struct ServerStatus {
    /// The member beside it.
    pub name: MemberName,
    /// `host:port`, once its agent has said so.
    pub address: Option<String>,
    /// `None` while its agent is silent.
    pub role: Option<Role>,
    /// Statements may go there.
    pub usable: bool,
    /// If not.
    pub why_not: Option<String>,
    /// For so long it has lacked something that another server shows, as this router was told; `None` while its
    /// agent is silent.
    pub lag_seconds: Option<f64>,
    /// Of this router, there now.
    pub reads: u32,
    /// What one took lately, with its rows.
    pub read_seconds: f64,
}
