//! The playground's ready file: addresses, accounts and process ids.
#![allow(missing_docs, reason = "the fields are those of the ready file")]

use std::path::PathBuf;

use serde::Deserialize;

/// The ready file.
#[derive(Debug, Clone, Deserialize)]
pub struct Ready {
    pub servers: Vec<Server>,
    #[serde(default)]
    pub postgres: Vec<Postgres>,
    pub witnesses: Vec<Witness>,
    pub coordinators: Vec<Coordinator>,
    #[serde(default)]
    pub etcd: Vec<Process>,
    pub timestamps: Vec<Timestamp>,
    pub routers: Vec<Router>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Server {
    pub name: String,
    pub role: String,
    pub host: String,
    pub port: u16,
    pub user: String,
    pub password: String,
    pub pid: u32,
    pub agent: Agent,
}

/// A PostgreSQL replica. Its user can read, but not write.
#[derive(Debug, Clone, Deserialize)]
pub struct Postgres {
    pub name: String,
    pub host: String,
    pub port: u16,
    pub user: String,
    pub password: String,
    pub database: String,
    pub pid: u32,
    pub agent: Agent,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Agent {
    pub http: String,
    pub pid: u32,
    pub log: PathBuf,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Witness {
    pub name: String,
    pub agent: Agent,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Coordinator {
    pub name: String,
    pub http: String,
    pub pid: u32,
    /// The others stand by.
    pub leads: bool,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Process {
    pub name: String,
    pub pid: u32,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Timestamp {
    /// Of the agent's process.
    pub name: String,
    pub addr: String,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Router {
    pub host: String,
    pub port: u16,
    pub user: String,
    pub password: String,
    pub http: String,
    /// Empty with the first release.
    #[serde(default)]
    pub monitoring: String,
    pub pid: u32,
}
