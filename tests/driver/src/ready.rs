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
    /// Empty unless the source is PostgreSQL.
    #[serde(default)]
    pub database: String,
    /// Only if the source is PostgreSQL.
    #[serde(default)]
    pub data_directory: Option<PathBuf>,
    pub pid: u32,
    pub agent: Agent,
}

impl Ready {
    /// A libpq URL with all servers of a PostgreSQL source. `session` is its `target_session_attrs`.
    pub fn postgres_url(&self, session: &str) -> String {
        let hosts = self.servers.iter().map(|server| format!("{}:{}", server.host, server.port));
        let hosts = hosts.collect::<Vec<_>>().join(",");
        let url = self.servers.first().map(|server| server.postgres_url_at(&hosts));
        format!("{}?target_session_attrs={session}", url.unwrap_or_default())
    }
}

impl Server {
    /// The same account at its agent's binlog port.
    pub fn binlog_port(&self) -> Server {
        let port = self.agent.binlog.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        Server {
            name: format!("the binlog port of {}", self.name),
            port: port.unwrap_or(0),
            ..self.clone()
        }
    }

    /// A libpq URL of this PostgreSQL server. Its user is a superuser.
    pub fn postgres_url(&self) -> String {
        self.postgres_url_at(&format!("{}:{}", self.host, self.port))
    }

    fn postgres_url_at(&self, hosts: &str) -> String {
        format!("postgresql://{}:{}@{hosts}/{}", self.user, self.password, self.database)
    }

    /// The process ID in a PostgreSQL server's `postmaster.pid`. Its agent restarts it, so `pid` can lag behind.
    pub fn postmaster(&self) -> Option<u32> {
        let text = std::fs::read_to_string(self.data_directory.as_ref()?.join("postmaster.pid"));
        text.ok()?.lines().next()?.parse().ok()
    }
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
    /// Empty without a MySQL or MariaDB server, and with older releases.
    #[serde(default)]
    pub binlog: String,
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
